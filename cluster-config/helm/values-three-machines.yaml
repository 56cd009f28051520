# For production: three nodes on three machines, which tolerate the loss of one.
server:
  replicas: 3
  antiAffinity: required
  log:
    format: json
