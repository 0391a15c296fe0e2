"""`python -m benchmarks NAME [OPTIONS]` runs a benchmark. Without a name, it lists them all."""

import importlib
import pkgutil
import sys
from types import ModuleType

import benchmarks

USAGE = "usage: python -m benchmarks NAME [OPTIONS]    (NAME --help lists the options)"


def all_benchmarks() -> dict[str, ModuleType]:
    """Return the modules that have a `main`, by name."""
    names = {module.name for module in pkgutil.iter_modules(benchmarks.__path__)} - {"__main__"}
    modules = {name: importlib.import_module(f"benchmarks.{name}") for name in sorted(names)}
    return {name: module for name, module in modules.items() if hasattr(module, "main")}


def listing(modules: dict[str, ModuleType]) -> str:
    """Return the usage, and each benchmark's name with the first line of its docstring."""
    width = max(map(len, modules))
    summaries = {
        name: (module.__doc__ or "").partition("\n")[0] for name, module in modules.items()
    }
    return "\n".join([USAGE, "", *(f"{name:<{width}}  {summaries[name]}" for name in modules)])


def main(arguments: list[str]) -> int:
    """Run one benchmark with the rest of the command line, and return its exit status."""
    modules = all_benchmarks()
    if not arguments or arguments[0] in ("-h", "--help"):
        print(listing(modules))
        return 0
    if arguments[0] not in modules:
        print(f"There is no benchmark {arguments[0]!r}.\n{listing(modules)}", file=sys.stderr)
        return 2
    status: int | None = modules[arguments[0]].main(arguments[1:])
    return status or 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
