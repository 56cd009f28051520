# Deploys with a password from Holdfast. The job logs in with its GitLab ID token: no secret is stored at GitLab.
# Change the address and the role. `holdfast run` masks the password in the output.
deploy:
  stage: deploy
  environment: production
  image:
    name: holdfast:0.5.0-dev # built by `cargo xtask dist`
    entrypoint: [""]
  id_tokens:
    HOLDFAST_ID_TOKEN:
      aud: https://holdfast.example.com:8200
  variables:
    HOLDFAST_ADDR: https://holdfast.example.com:8200
    HOLDFAST_ROLE: deploy
    # HOLDFAST_CACERT: ca.pem # the cluster CA, as a file in the repository; not needed for a public CA
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  script:
    - export HOME="$(mktemp -d)" # for the token
    - holdfast login --method jwt --path gitlab role="$HOLDFAST_ROLE" jwt=- <<< "$HOLDFAST_ID_TOKEN"
    - holdfast run --mask --env DEPLOY_PASSWORD=secret/app/deploy#password -- ./deploy.sh
