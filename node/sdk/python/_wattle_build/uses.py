"""Lists what a source file imports, and where it uses that."""

import ast
from collections.abc import Iterator
from typing import NamedTuple


class Use(NamedTuple):
    file: str
    line: int
    name: str  # in full, such as `datetime.datetime.now`
    is_import: bool
    is_evaluated_at_build: bool  # called by top-level code, or by a function of the same file that it calls
    is_guarded: bool  # imported by code that handles the failure

    @property
    def top(self) -> str:
        return self.name.partition(".")[0]


def uses(file: str, tree: ast.Module) -> Iterator[Use]:
    aliases: dict[str, str] = {}
    nodes = _nodes(tree)
    for node, _, is_guarded in nodes:
        for name in _imported(node, aliases):
            yield Use(file, getattr(node, "lineno", 0), name, True, False, is_guarded)
    for node, is_deferred, _ in nodes:
        used = node.func if isinstance(node, ast.Call) else node
        if isinstance(used, ast.expr) and (full := _resolve(used, aliases)):
            yield Use(file, used.lineno, full, False, used is not node and not is_deferred, False)


def _nodes(tree: ast.Module) -> list[tuple[ast.AST, bool, bool]]:
    """The nodes that can run in a component, with whether each runs only after the build, and whether it is guarded."""
    functions = {node.name: node for node in tree.body if isinstance(node, ast.FunctionDef)}
    called: set[ast.AST] = set()
    while True:
        nodes = list(_walk(tree, called))
        calls = (node.func for node, is_deferred, _ in nodes if isinstance(node, ast.Call) and not is_deferred)
        found = {functions[call.id] for call in calls if isinstance(call, ast.Name) and call.id in functions}
        if found <= called:
            return nodes
        called |= found


def _walk(tree: ast.AST, called: set[ast.AST]) -> Iterator[tuple[ast.AST, bool, bool]]:
    waiting = [(tree, False, False)]
    while waiting:
        node, is_deferred, is_guarded = waiting.pop()
        yield node, is_deferred, is_guarded
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)
        guards = isinstance(node, ast.Try) and any(map(_catches_import_error, node.handlers))
        children = node.orelse if isinstance(node, ast.If) and _is_never_true(node.test) else ast.iter_child_nodes(node)
        for child in reversed(list(children)):
            # Default arguments are evaluated at once.
            is_body = is_function and node not in called and not isinstance(child, ast.arguments)
            waiting.append((child, is_deferred or is_body, is_guarded or guards))


def _imported(node: ast.AST, aliases: dict[str, str]) -> Iterator[str]:
    """Also notes the names that the node binds."""
    match node:
        case ast.Import(names):
            for one in names:
                top = one.name.partition(".")[0]
                aliases[one.asname or top] = one.name if one.asname else top
                yield one.name
        case ast.ImportFrom(str(module), names, 0):
            yield module
            for one in names:
                aliases[one.asname or one.name] = f"{module}.{one.name}"
                yield f"{module}.{one.name}"
        case ast.Call(function, [ast.Constant(str(module)), *_]) if module[:1].isidentifier():
            if _resolve(function, aliases) == "importlib.import_module":
                yield module


def _resolve(node: ast.expr, aliases: dict[str, str]) -> str | None:
    if isinstance(node, ast.Attribute) and (owner := _resolve(node.value, aliases)):
        return f"{owner}.{node.attr}"
    return aliases.get(node.id) if isinstance(node, ast.Name) else None


def _is_never_true(test: ast.expr) -> bool:
    match test:
        case ast.Name("TYPE_CHECKING") | ast.Attribute(_, "TYPE_CHECKING"):
            return True
        case ast.Compare(ast.Name("__name__"), [ast.Eq()], [ast.Constant("__main__")]):
            return True
    return False


def _catches_import_error(handler: ast.ExceptHandler) -> bool:
    names = (node.id for node in ast.walk(handler.type or ast.Pass()) if isinstance(node, ast.Name))
    return any(name in ("ImportError", "ModuleNotFoundError") for name in names)
