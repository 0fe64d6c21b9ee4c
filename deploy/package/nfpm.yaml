# The Debian package: `make deb`. Paths are those from the root of the repository.
name: ringkv
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: database
priority: optional
maintainer: ringkv
description: |
  Replicated key-value store for people who run Consul
  This package has a node (kvnode), a gateway (kvgateway), and the command-line
  client ringkv, with completion for bash and zsh. It starts nothing by itself:
  systemctl enable --now ringkv-node ringkv-gateway
license: Apache-2.0
depends: [adduser, init-system-helpers]
suggests: [consul, bash-completion]

contents:
  # What `make install` installs: the programs, the manual, the licenses, the ACL policies and the completion scripts.
  # `make deb` adds the man pages.
  - {src: bin/tree/, dst: /usr/, type: tree}
  - {src: deploy/package/ringkv-node.service, dst: /usr/lib/systemd/system/}
  - {src: deploy/package/ringkv-gateway.service, dst: /usr/lib/systemd/system/}
  - {src: deploy/package/ringkv-.service.d/, dst: /usr/lib/systemd/system/ringkv-.service.d/, type: tree}
  - {src: deploy/package/ringkv-backup.service, dst: /usr/lib/systemd/system/}
  - {src: deploy/package/ringkv-backup.timer, dst: /usr/lib/systemd/system/}
  - src: deploy/package/ringkv-backup.service.d/
    dst: /usr/lib/systemd/system/ringkv-backup.service.d/
    type: tree
  - {src: deploy/package/ringkv-backup-changes.service, dst: /usr/lib/systemd/system/}
  - {src: deploy/package/ringkv-backup-changes.timer, dst: /usr/lib/systemd/system/}
  - src: deploy/package/ringkv-backup-changes.service.d/
    dst: /usr/lib/systemd/system/ringkv-backup-changes.service.d/
    type: tree
  - {src: deploy/package/ringkv-mirror@.service, dst: /usr/lib/systemd/system/}
  - src: deploy/package/ringkv-mirror@.service.d/
    dst: /usr/lib/systemd/system/ringkv-mirror@.service.d/
    type: tree
  # postinst copies these to /etc/default. As conffiles, they would stop an upgrade at a question of dpkg whenever
  # both the user and a release have changed one.
  - {src: deploy/package/ringkv-node, dst: /usr/share/ringkv/default/, file_info: {mode: 0644}}
  - {src: deploy/package/ringkv-gateway, dst: /usr/share/ringkv/default/, file_info: {mode: 0644}}
  - {src: deploy/package/ringkv-backup, dst: /usr/share/ringkv/default/, file_info: {mode: 0644}}
  # The user copies this one, once for each mirror.
  - {src: deploy/package/ringkv-mirror, dst: /usr/share/ringkv/default/, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/doc/ringkv/copyright, type: symlink}

scripts:
  postinstall: deploy/package/postinst
  preremove: deploy/package/prerm
  postremove: deploy/package/postrm
