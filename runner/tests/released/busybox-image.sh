#!/bin/bash
# Writes `docker`, a stand-in for a container engine whose only image has Debian's busybox.
set -euo pipefail
apt-get download busybox-static
dpkg-deb --extract busybox-static_*.deb package
mkdir -p root/bin
cp -- "$(find package -path "*/bin/busybox")" root/bin
for program in cat httpd mkdir sh sleep sync touch wget; do ln -s busybox "root/bin/$program"; done
tar -cf layer.tar -C root bin
echo '{"architecture": "amd64", "os": "linux", "config": {"Env": ["PATH=/bin"]},
    "rootfs": {"type": "layers", "diff_ids": ["sha256:'"$(sha256sum layer.tar | cut -c-64)"'"]}}' >config.json
echo '[{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": ["localhost/busybox:1"]}]' >manifest.json
tar -cf docker.tar layer.tar config.json manifest.json
cat >docker <<'END'
#!/bin/sh
case $1 in
    image) printf '[{"Id": "sha256:%.64s", "Os": "linux", "Architecture": "amd64"}]' "$(sha256sum "$0.tar")" ;;
    save) cp "$0.tar" "$3" ;;
esac
END
chmod +x docker
