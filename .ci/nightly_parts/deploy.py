"""Checks the files of docs/deploy with the real tools, in a network namespace with only loopback.

No container starts. The containers' commands run as local processes, and must give the result of a search in
one process.
"""

import json
import os
import re
import shutil
import socket
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from .common import ROOT, WORK, current, empty, install, output, require, run, skip
from .hosts import Host, Process, require_namespaces, wait_until
from .search import differences, project

FILES = ROOT / "docs" / "deploy"
TOOLS = WORK / "deploy-tools"
FOLDER = WORK / "deploy"
PASSWORD = "example1"

# A container's command line and environment.
Container = tuple[list[str], dict[str, str]]


def compose_containers() -> dict[str, Container]:
    compose = ["env", f"NATS_PASSWORD={PASSWORD}", "docker-compose", "--profile=coordinator"]
    config = json.loads(output(*compose, "config", "--format=json", cwd=FILES).replace("$$", "$"))
    return {
        name: ((service["entrypoint"] or ["chaosrun"]) + service["command"], service.get("environment", {}))
        for name, service in config["services"].items()
    }


def kubernetes_specs() -> dict[str, Any]:
    """The Jobs and Deployments, as an API server accepts them under the `restricted` security standard."""
    folder = empty(FOLDER / "apiserver")
    run("openssl", "genrsa", "-out", folder / "key")
    (folder / "tokens").write_text(f"{PASSWORD},admin,1,system:masters\n")
    options = """--etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1
        --endpoint-reconciler-type=none --cert-dir=. --token-auth-file=tokens --service-account-issuer=test
        --service-account-key-file=key --service-account-signing-key-file=key"""
    with ExitStack() as stack:
        host = Host(stack)
        host.start(folder / "etcd.log", "etcd")
        host.start(folder / "apiserver.log", "kube-apiserver", *options.split())
        kubectl = ["kubectl", "--kubeconfig=/dev/null", "--server=https://127.0.0.1:6443", "-n", "default"]
        kubectl += [f"--token={PASSWORD}", f"--certificate-authority={folder}/apiserver.crt"]
        kubectl += [f"--cache-dir={folder}", "--warnings-as-errors"]
        label = ["label", "namespace", "default", "pod-security.kubernetes.io/warn=restricted"]
        wait_until(lambda: host.succeeds(*kubectl, *label), "the API server is ready")
        apply = ["apply", "--dry-run=server", "--validate=strict", "--output=json"]
        files = [f"--filename={file}" for file in FILES.glob("kubernetes-*.yaml")]
        items = json.loads(output(*host.enter, *kubectl, *apply, *files))["items"]
    return {item["metadata"]["name"]: item["spec"] for item in items if "template" in item["spec"]}


def pod_container(spec: Any, index: int = 0) -> Container:
    (container,) = spec["template"]["spec"]["containers"]
    words = container["command"] + container.get("args", [])
    # Only the secret is passed: with the host's cache, no kernel has to be built.
    env = {entry["name"]: PASSWORD for entry in container.get("env", []) if "valueFrom" in entry}
    words = [re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], word) for word in words]
    return words, env | {"JOB_COMPLETION_INDEX": str(index)}


def start(host: Host, log: Path, container: Container, **env: str) -> Process:
    def local(text: str) -> str:
        return re.sub(r"/(results|data)\b", r"\1", text).replace("@nats:", "@127.0.0.1:")

    words, own = container
    return host.start(log, *map(local, words), env={name: local(text) for name, text in own.items()} | env)


def exits(process: Process, code: int) -> None:
    require(process.wait(600) == code, f"{process.args!r} exits with {code}; logs are in {FOLDER}")


def equals_one_process(folder: Path, out: str, *options: str) -> None:
    actual = folder.rename(empty(folder.with_suffix(".actual")))
    reference = project(folder)
    run("chaosrun", "explore", "search.kdl", "--out", out, *options, cwd=reference, code=1)
    different = differences(reference / out, actual / out)
    require(not different, f"{actual / out} differs from {reference / out} in {different}")


def with_server(name: str, containers: dict[str, Container], out: str) -> None:
    folder = project(FOLDER / name)
    with ExitStack() as stack:
        host = Host(stack)
        start(host, folder / "nats.log", containers["nats"])
        probe = ["wget", "--no-proxy", "-O", "/dev/null", "http://127.0.0.1:8222/healthz"]
        wait_until(lambda: host.succeeds(*probe), "NATS is healthy")
        # Without a worker, the first coordinator cannot finish before it is killed.
        first = start(host, folder / "coordinator.log", containers["coordinator"])
        wait_until((folder / out / "checkpoint.json").exists, "the coordinator has a checkpoint")
        first.kill()
        first.wait()
        worker = start(host, folder / "worker.log", containers["worker"], XDG_CACHE_HOME=f"{folder}/cache")
        exits(start(host, folder / "coordinator.log", containers["coordinator"]), 1)
        worker.terminate()
        exits(worker, 0)
    equals_one_process(folder, out)


def indexed_job(specs: dict[str, Any]) -> None:
    folder = project(FOLDER / "indexed")
    with ExitStack() as stack:
        host = Host(stack)
        # The first shard runs twice, as after a retry.
        for index in [0, *range(specs["shards"]["completions"])]:
            exits(start(host, folder / "shards.log", pod_container(specs["shards"], index)), 0)
        exits(start(host, folder / "merge.log", pod_container(specs["merge"])), 1)
    equals_one_process(folder, "results/merged", "--no-exchange")


def slurm() -> None:
    folder = project(FOLDER / "slurm")
    node = socket.gethostname().split(".")[0]
    settings = f"""ClusterName=test SlurmctldHost={node}(127.0.0.1) AuthType=auth/none CredType=cred/none
        StateSaveLocation={folder}/state SlurmdSpoolDir={folder}/spool SlurmctldPidFile={folder}/slurmctld.pid
        SlurmdPidFile={folder}/slurmd.pid ProctrackType=proctrack/pgid SlurmdParameters=config_overrides"""
    lines = [f"NodeName={node} NodeAddr=127.0.0.1 CPUs=4 RealMemory=8192"]
    lines += ["PartitionName=all Nodes=ALL Default=YES"]
    (folder / "slurm.conf").write_text("\n".join([*settings.split(), *lines, ""]))
    env = {"SLURM_CONF": f"{folder}/slurm.conf", "SBATCH_WAIT": "1"}
    with ExitStack() as stack:
        host = Host(stack)
        # Slurm resolves with AI_ADDRCONFIG, which needs an address besides 127.0.0.1.
        host.ip("address add 127.0.0.2/8 dev lo")
        for daemon in "slurmctld", "slurmd":
            host.start(folder / f"{daemon}.log", daemon, "-D", env=env)
        exits(host.start(folder / "submit.log", FILES / "slurm.sh", "search.kdl", "2", "out", env=env), 1)
    equals_one_process(folder, "out/merged", "--no-exchange")


def workflow() -> None:
    (snippet,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/DISTRIBUTED.md").read_text(), re.DOTALL)
    (FOLDER / "workflow.yml").write_text(snippet)
    run("actionlint", FOLDER / "workflow.yml")


def check(binary: Path | None = None) -> None:
    require_namespaces()
    if not (TOOLS / "bin" / "kube-apiserver").exists():
        if not shutil.which("micromamba"):
            skip("micromamba is not installed")
        packages = ["kubernetes-server", "kubernetes-client", "etcd", "docker-compose", "actionlint"]
        run("micromamba", "create", "--yes", "--quiet", "--prefix", TOOLS, "--channel=conda-forge", *packages)
    for program in "nats-server", "openssl", "wget", "slurmctld", "slurmd":
        install(program, program)
    install("sbatch", "slurm-client")
    shutil.copy(binary or current(), empty(FOLDER / "bin") / "chaosrun")
    os.environ["PATH"] = f"{FOLDER}/bin:{TOOLS}/bin:{os.environ['PATH']}"
    workflow()
    compose, specs = compose_containers(), kubernetes_specs()
    # This builds the kernel and the guest, which cannot be downloaded from inside a namespace.
    run("chaosrun", "explore", "search.kdl", cwd=project(FOLDER / "build"), code=1)
    with_server("compose", compose, "chaosrun-out/search")
    with_server("kubernetes", {name: pod_container(spec) for name, spec in specs.items()}, "results/search")
    indexed_job(specs)
    slurm()
