# Deploys with a password from Holdfast. The job logs in with its GitHub OIDC token: no secret is stored at GitHub.
# Copy it to .github/workflows/, and change the address and the role.
name: deploy
on:
  push:
    branches: [main]
permissions:
  contents: read
  id-token: write # the job may request an OIDC token
jobs:
  deploy:
    runs-on: ubuntu-latest
    environment: production
    env:
      HOLDFAST_ADDR: https://holdfast.example.com:8200
      HOLDFAST_ROLE: deploy
      # HOLDFAST_CACERT: ca.pem # the cluster CA, as a file in the repository; not needed for a public CA
    steps:
      - uses: actions/checkout@v5
      - name: Deploy
        run: |
          set -euo pipefail
          mask() { while IFS= read -r line; do [ -z "$line" ] || echo "::add-mask::$line"; done <<< "$1"; }

          ca=(${HOLDFAST_CACERT:+--cacert "$HOLDFAST_CACERT"})
          identity=$(curl -sSf -H @<(echo "Authorization: Bearer $ACTIONS_ID_TOKEN_REQUEST_TOKEN") \
            "$ACTIONS_ID_TOKEN_REQUEST_URL&audience=$HOLDFAST_ADDR" | jq -r .value)
          mask "$identity"
          token=$(jq -n --arg role "$HOLDFAST_ROLE" --rawfile jwt <(echo -n "$identity") '{$role, $jwt}' |
            curl -sSf "${ca[@]}" --json @- "$HOLDFAST_ADDR/v1/auth/github/login" | jq -r .auth.client_token)
          mask "$token"
          DEPLOY_PASSWORD=$(curl -sSf "${ca[@]}" -H @<(echo "X-Vault-Token: $token") \
            "$HOLDFAST_ADDR/v1/secret/data/app/deploy" | jq -r .data.data.password)
          mask "$DEPLOY_PASSWORD"

          export DEPLOY_PASSWORD
          ./deploy.sh
