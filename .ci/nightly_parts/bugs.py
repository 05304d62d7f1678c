"""Proves the bugs of the blind benchmarks."""

from .common import ROOT, current, install, run

# What the applications and their images need, each with its Debian package.
PACKAGES = {
    "docker-registry": "docker-registry",
    "skopeo": "skopeo",
    "umoci": "umoci",
    "go": "golang-go",
    "/usr/share/gocode/src/github.com/gomodule/redigo": "golang-github-gomodule-redigo-dev",
    "/usr/share/gocode/src/github.com/lib/pq": "golang-github-lib-pq-dev",
}


def check() -> None:
    for program, package in PACKAGES.items():
        install(program, package)
    run(ROOT / ".ci/prove-bugs", current())
