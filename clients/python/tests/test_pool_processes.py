"""A process that imports the application only to do a job for it starts no worker."""

import subprocess
import sys

from drivers import PATIENCE_SECONDS
from processes import running

APPLICATION = """
import os, sqlite3, sendoff

store = os.environ["STORE"]
worker = sendoff.Worker(lambda: sqlite3.connect(store.removeprefix("sqlite:")), store=store)
worker.subscribe("s", "t", print)
worker.start()

def report(name):
    print(name, worker.running, flush=True)

def enter(name):
    with worker:
        report(name)
"""

SERVER = """
def serve(name):
    import application
    application.report(name)
"""

MAIN = """
import multiprocessing, uvicorn
from concurrent.futures import ProcessPoolExecutor

if IMPORTS_AT_ONCE or __name__ == "__main__":
    import application

if __name__ == "__main__":
    if PRELOADS:
        multiprocessing.set_forkserver_preload(["application", "preloaded"])

    application.report("parent")
    with multiprocessing.Pool(1) as pool:
        pool.apply(application.report, ["pool"])
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        pool.submit(application.report, "executor").result()
        pool.submit(application.enter, "block").result()

    for target, name in [(application.report, "process"), (uvicorn.serve, "server")]:
        process = multiprocessing.Process(target=target, args=[name])
        process.start()
        process.join()
"""


def test_only_a_servers_processes_and_with_blocks_start_a_worker(new_store, tmp_path, subtests):
    variables = {"STORE": new_store("sqlite").prepare().url}
    (tmp_path / "application.py").write_text(APPLICATION)
    (tmp_path / "uvicorn.py").write_text(SERVER)
    (tmp_path / "preloaded.py").write_text("import application; application.report('fork server')")
    children = {"pool": False, "executor": False, "block": True, "process": False, "server": True}

    for imports_at_once, preloads in [(True, False), (False, False), (False, True)]:
        (tmp_path / "main.py").write_text(f"IMPORTS_AT_ONCE = {imports_at_once}\nPRELOADS = {preloads}\n{MAIN}")
        command = [sys.executable, "main.py"]
        expected = {"parent": True} | ({"fork server": False} if preloads else {}) | children

        with subtests.test(imports_at_once=imports_at_once, preloads=preloads):
            with running(command, variables, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as program:
                output, _ = program.communicate(timeout=PATIENCE_SECONDS)
            assert output.splitlines() == [f"{name} {is_running}" for name, is_running in expected.items()]
