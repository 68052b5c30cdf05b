"""Runs a container of a rendered pod as the kubelet would, with bubblewrap in place of an image."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from chart import Manifest

# The data of Secrets and ConfigMaps, by name.
Secrets = dict[str, dict[str, str]]


def environment(container: Manifest, secrets: Secrets) -> dict[str, str]:
    variables: dict[str, str] = {}
    for source in container.get("envFrom", []):
        variables |= secrets[source["secretRef"]["name"]]
    for variable in container["env"]:
        if "value" in variable:
            value = re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), variable["value"])
        else:
            reference = variable["valueFrom"]["secretKeyRef"]
            value = secrets[reference["name"]][reference["key"]]
        variables[variable["name"]] = value
    return variables


def mounts(pod: Manifest, container: Manifest, secrets: Secrets, folder: Path) -> list[str]:
    volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
    fields = {f"metadata.annotations['{key}']": value for key, value in pod["metadata"]["annotations"].items()}
    options = []
    for mount in container["volumeMounts"]:
        source = folder / mount["name"]
        volume = volumes[mount["name"]]
        if "configMap" in volume:
            files = secrets[volume["configMap"]["name"]]
        else:
            files = {item["path"]: fields[item["fieldRef"]["fieldPath"]] for item in volume["downwardAPI"]["items"]}
        # The kubelet presents each file as a link.
        (source / "..data").mkdir(parents=True)
        for name, text in files.items():
            (source / "..data" / name).write_text(text)
            (source / name).symlink_to(f"..data/{name}")
        options += ["--ro-bind", str(source), mount["mountPath"]]
    return options


class Container:
    """`sendoff` as process 1, with a read-only root, no /tmp, and a user that has no name or home."""

    def __init__(self, pod: Manifest, container: Manifest, secrets: Secrets) -> None:
        self._folder = tempfile.TemporaryDirectory()
        folder = Path(self._folder.name)
        self._log = folder / "log"
        binary = shutil.which("sendoff")
        assert binary, "sendoff is not on the PATH"
        variables = {"PATH": "/usr/bin", **environment(container, secrets)}
        if pod["spec"].get("enableServiceLinks", True):
            variables["SENDOFF_PORT"] = "tcp://127.0.0.1:9464"

        read, write = os.pipe()
        command = ["bwrap", "--unshare-user", "--uid", "10001", "--gid", "10001", "--unshare-pid", "--as-pid-1"]
        command += ["--die-with-parent", "--info-fd", str(write), "--dev", "/dev", "--proc", "/proc"]
        for path in ["/usr", "/lib", "/lib64", "/etc/hosts", "/etc/ssl/certs"]:
            command += ["--ro-bind-try", path, path]
        command += ["--ro-bind", binary, "/sendoff", *mounts(pod, container, secrets, folder), "--remount-ro", "/"]
        command += ["--chdir", "/", "/sendoff", *container["args"]]
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, env=variables, stdout=log, stderr=log, pass_fds=[write])
        os.close(write)
        with os.fdopen(read) as pipe:
            info = pipe.read()
        assert info, self.log()
        self._pid: int = json.loads(info)["child-pid"]

    def log(self) -> str:
        return self._log.read_text()

    def is_running(self) -> bool:
        return self._process.poll() is None

    def wait(self, seconds: float) -> int:
        return self._process.wait(seconds)

    def terminate(self) -> None:
        os.kill(self._pid, signal.SIGTERM)

    def remove(self) -> None:
        self._process.kill()
        self._process.wait()
        self._folder.cleanup()
