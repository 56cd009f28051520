# The image for everything in this directory. `cargo xtask build --release` prints where the binary is.
#   cp BINARY holdfast && docker build -f cluster-config/kubernetes/Dockerfile -t holdfast:0.1.0 .
FROM debian:12-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libstdc++6 && rm -rf /var/lib/apt/lists/*
COPY holdfast /usr/local/bin/holdfast
USER 10001:10001
ENTRYPOINT ["holdfast"]
