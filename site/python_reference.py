"""Runs pdoc with its usual arguments, and shows the methods that the workers inherit from a private class."""

import runpy
from importlib import import_module

for module in ("sendoff", "sendoff.aio"):
    worker = import_module(module).Worker

    for name, member in vars(worker.__mro__[1]).items():
        if name not in vars(worker) and (name == "__init__" or not name.startswith("_")):
            setattr(worker, name, member)

runpy.run_module("pdoc", run_name="__main__")
