"""Builds RaftApply or a program, and links the programs of this folder against RaftApply."""

import json
import os
import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CACHE = ROOT / ".build-upgrade"
NODE_TRAITS = ["--traits", "Etcd,ServiceLifecycleSupport"]


def build(commit: str | None) -> Path:
    """Builds RaftApply at a commit, or in the working tree for None; returns the directory with modules and objects."""
    source = export(commit) if commit else ROOT
    scratch = source / ".build" if commit else CACHE / "current"
    # The release configuration compiles each module as a whole, which is faster than a debug build.
    options = ["--configuration", "release", "-Xswiftc", "-Onone", "-Xswiftc", "-enable-testing"]
    swift_build(source, scratch, "--target", "RaftApply", "--disable-default-traits", *options)
    return scratch / "release"


def build_program(product: str) -> Path:
    """Builds holdfast or holdfast-node in the working tree; returns the program."""
    swift_build(ROOT, ROOT / ".build-etcd", "--product", product, *NODE_TRAITS)
    return ROOT / ".build-etcd/debug" / product


def build_node(commit: str) -> Path:
    """Builds holdfast-node at a commit; returns the program."""
    source = export(commit)
    program = source.with_name("holdfast-node")
    if not program.exists():
        # The build with the server's dependencies is large, so only the program is kept.
        scratch = source / ".build-etcd"
        swift_build(source, scratch, "--product", "holdfast-node", *NODE_TRAITS)
        (scratch / "debug/holdfast-node").rename(program)
        shutil.rmtree(scratch)
    return program


def swift_build(source: Path, scratch: Path, *options: str) -> None:
    subprocess.run([ROOT / "Tools/prepare", "liblmdb-dev", "libzstd-dev", "libxxhash-dev", "pkg-config"], check=True)
    command = ["swift", "build", "--package-path", str(source), "--scratch-path", str(scratch), *options]
    command += ["-debug-info-format", "none"]
    subprocess.run(command, check=True, env=os.environ | {"SWIFT_DETERMINISTIC_HASHING": "1"})


def export(commit: str) -> Path:
    """Extracts the files of a commit, unless an earlier run has done so."""
    full_hash = subprocess.check_output(["git", "rev-parse", "--verify", commit], cwd=ROOT, text=True).strip()
    source = CACHE / full_hash / "holdfast"
    if not source.exists():
        partial = source.with_suffix(".partial")
        partial.mkdir(parents=True, exist_ok=True)
        archive = subprocess.check_output(["git", "archive", full_hash], cwd=ROOT)
        subprocess.run(["tar", "-x"], input=archive, cwd=partial, check=True)
        if (ROOT / "Package.resolved").exists():
            shutil.copy(ROOT / "Package.resolved", partial)
        partial.rename(source)
    return source


def objects(module: Path) -> list[Path]:
    """The object files of a module, without those that SwiftPM has left behind for deleted Swift files."""
    outputs = module / "output-file-map.json"
    if not outputs.exists():
        return list(module.glob("*.o"))
    return [module / f"{Path(source).name}.o" for source in json.loads(outputs.read_text()) if source]


def raft_apply_module(built: Path) -> Path:
    module = built / "Modules/RaftApply.swiftmodule"
    if not module.exists():
        raise SystemExit(f"'{built}' has no build of RaftApply. Name a directory such as .build-tests/release.")
    return module


def link(folder: str, built: Path, program: Path) -> Path:
    """Compiles the Swift files of a folder against a finished build, and returns the program."""
    imports = raft_apply_module(built).parent
    command = ["swiftc", "-swift-version", "6", "-wmo", "-module-name", folder, "-I", str(imports)]
    # The names of the modules differ between releases, so they come from SwiftPM's description of the build.
    description = json.loads((built / "description.json").read_text())
    (compilation,) = (each for each in description["swiftCommands"].values() if each["moduleName"] == "RaftApply")
    for flag in compilation["otherArguments"]:
        if flag.startswith("-fmodule-map-file="):
            command += ["-Xcc", flag]
    command += map(str, sorted((HERE / folder).glob("*.swift")))
    modules = ["RaftApply", *description["targetDependencyMap"]["RaftApply"]]
    command += [str(file) for module in modules for file in objects(built / f"{module}.build")]
    subprocess.run([*command, "-o", str(program)], check=True)
    return program
