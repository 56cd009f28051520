# After production.yaml: a backup, and no automatic seal.
cluster:
  backup:
    skip: false
server:
  seals: []
  secrets: [bucket]
  env:
    - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
    - {name: SSL_CERT_FILE, value: /etc/holdfast/secrets/bucket/ca}
    - {name: AWS_ACCESS_KEY_ID, value: id}
    - {name: AWS_SECRET_ACCESS_KEY, value: key}
