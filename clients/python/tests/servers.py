"""Private database servers on loopback, for tests that restart one."""

import os
import shutil
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import drivers
from processes import eventually, free_port


class Server:
    def __init__(self, dialect, folder):
        self.folder, self.user, port, data = folder, None, free_port(), f"{folder}/data"
        if dialect == "postgres":
            if os.getuid() == 0:
                self.user = "postgres"
                shutil.chown(folder, self.user)
            programs = os.environ.get("SENDOFF_TEST_POSTGRES_BIN") or max(Path("/usr/lib/postgresql").glob("*/bin"))
            create = [f"{programs}/initdb", "-Upostgres", "-Atrust", "-EUTF8", "--no-locale", "--no-sync", data]
            self.command = [f"{programs}/postgres", "-D", data, "-h127.0.0.1", f"-p{port}", "-k", folder, "-F", "-N300"]
            self.url, self.signal = f"postgres://postgres@127.0.0.1:{port}/postgres", signal.SIGINT
        else:
            options = ["--no-defaults", f"--datadir={data}", *["--user=root"] * (os.getuid() == 0)]
            create = ["mariadb-install-db", *options, "--auth-root-authentication-method=normal"]
            self.command = ["mariadbd", *options, "--bind-address=127.0.0.1", f"--port={port}", f"--socket={folder}/s"]
            self.url, self.signal = f"mysql://root@127.0.0.1:{port}/mysql", signal.SIGTERM
        subprocess.run(create, user=self.user, cwd=folder, check=True)

    def start(self):
        def answers():
            assert self.process.poll() is None
            with suppress(Exception), drivers.plain_connection(self.url):
                return True

        self.process = subprocess.Popen(self.command, user=self.user, cwd=self.folder)
        eventually(answers)

    def stop(self):
        self.process.send_signal(self.signal)
        self.process.wait(drivers.PATIENCE_SECONDS)

    def restart(self, *stores):
        self.stop()
        self.start()
        for store in stores:
            store.reconnect()


@contextmanager
def private_server(dialect):
    with TemporaryDirectory() as folder:
        server = Server(dialect, folder)
        try:
            server.start()
            yield server
        finally:
            server.stop()
