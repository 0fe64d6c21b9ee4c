# The programs, each as an image of its own: `make images`. The context has the static binaries, the licenses,
# and an empty folder: there is no shell here that could create one with an owner.
FROM scratch AS node
COPY --chown=65532:65532 empty /data
COPY --chown=65532:65532 empty /tmp
COPY LICENSE THIRD_PARTY_LICENSES /usr/share/doc/ringkv/
COPY kvnode /bin/kvnode
USER 65532:65532
# The default data directory, ./data/<port>, is in here.
WORKDIR /
VOLUME /data
EXPOSE 5000
ENTRYPOINT ["/bin/kvnode"]

FROM scratch AS gateway
COPY --chown=65532:65532 empty /tmp
COPY LICENSE THIRD_PARTY_LICENSES /usr/share/doc/ringkv/
COPY kvgateway /bin/kvgateway
# `ringkv status` works in here even while no load balancer leads to the gateway.
COPY ringkv /bin/ringkv
USER 65532:65532
WORKDIR /
EXPOSE 8001
ENTRYPOINT ["/bin/kvgateway"]

# The command-line client, for backups. It needs the public CAs to reach S3.
FROM scratch AS cli
COPY --chown=65532:65532 empty /tmp
COPY LICENSE THIRD_PARTY_LICENSES /usr/share/doc/ringkv/
COPY ca-certificates.crt /etc/ssl/certs/
COPY ringkv /bin/ringkv
USER 65532:65532
WORKDIR /
ENTRYPOINT ["/bin/ringkv"]

# For machines that can't pull the official image of Consul.
FROM scratch AS consul
COPY consul /bin/consul
# WORKDIR creates a folder. Snapshots need /tmp.
WORKDIR /tmp
WORKDIR /consul/data
ENV CHECKPOINT_DISABLE=1
EXPOSE 8300 8301 8301/udp 8500
ENTRYPOINT ["/bin/consul"]
