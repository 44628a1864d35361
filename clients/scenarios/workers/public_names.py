"""Prints the names that programs can import from the installed library, with their signatures."""

import ast
import importlib
import inspect
import pkgutil
import re
from annotationlib import Format

import baton_client


def own_names(module):
    """What a module defines, or imports from the rest of the library."""
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.ImportFrom) and node.level:
            yield from (alias.asname or alias.name for alias in node.names)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            yield ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target)
        elif isinstance(node, ast.TypeAlias):
            yield node.name.id
        elif hasattr(node, "name"):
            yield node.name


def show(name, value):
    signature = ""
    if inspect.isfunction(value):
        signature = str(inspect.signature(value, annotation_format=Format.STRING))
    print(name + re.sub(r" at 0x\w+", "", signature))


def is_public(name):
    return not name.startswith("_")


modules = filter(is_public, (found.name for found in pkgutil.iter_modules(baton_client.__path__)))
for path in ["baton_client", *(f"baton_client.{name}" for name in modules)]:
    module = importlib.import_module(path)
    for name in sorted(set(filter(is_public, own_names(module)))):
        show(f"{path}.{name}", value := getattr(module, name))
        if module is baton_client and inspect.isclass(value):
            members = {}
            for kind in reversed(getattr(value, "__mro__", [])):
                if kind.__module__.startswith("baton_client"):
                    members |= dict.fromkeys(inspect.get_annotations(kind)) | vars(kind)
            for member in sorted(members):
                if is_public(member) or member == "__init__":
                    show(f"{path}.{name}.{member}", members[member])
