# Packages for Debian and Red Hat and what descends from them, made by build.sh in a folder with these files.
name: quorate
# nfpm turns 0.4.0-dev into 0.4.0~dev, which both package managers order before 0.4.0.
version: ${VERSION}
arch: ${ARCHITECTURE}
section: net
maintainer: The Quorate contributors
license: Apache-2.0
description: |
  Leaderless object store with Amazon's S3 API
  Keeps objects on several machines and serves them through any of them.
overrides:
  deb:
    depends: ["libc6 (>= ${GLIBC_NEEDED})", "${DEB_RUNTIME}", passwd]
  rpm:
    depends: ["glibc >= ${GLIBC_NEEDED}", "${RPM_RUNTIME}", shadow-utils]
contents:
  - { src: quorate, dst: /usr/bin/quorate }
  - { src: quorate.service, dst: /usr/lib/systemd/system/quorate.service, file_info: { mode: 0644 } }
  - { src: quorate.toml, dst: /etc/quorate/quorate.toml, type: config|noreplace, file_info: { mode: 0640 } }
  - { src: needrestart.conf, dst: /etc/needrestart/conf.d/quorate.conf, type: config, packager: deb }
  - { src: man/*, dst: /usr/share/man/man1/ }
  - { src: bash/quorate, dst: /usr/share/bash-completion/completions/quorate }
  - { src: fish/quorate.fish, dst: /usr/share/fish/vendor_completions.d/quorate.fish }
  - { src: zsh/_quorate, dst: /usr/share/zsh/vendor-completions/_quorate, packager: deb }
  - { src: zsh/_quorate, dst: /usr/share/zsh/site-functions/_quorate, packager: rpm }
  - { src: copyright, dst: /usr/share/doc/quorate/copyright }
scripts:
  postinstall: postinstall.sh
  preremove: preremove.sh
  postremove: postremove.sh
