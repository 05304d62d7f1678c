//! Explanations of the diagnostic codes for kernels, packages, builds and initrds.

codes! {
    "artifact::bad_choice", "invalid Debian kernel specification",
        "A kernel name that starts with `debian:` has an unknown key or a malformed value.",
        "Use comma-separated `suite=`, `package=` and `version=` keys, as in \
         `debian:package=linux-image-rt-amd64,version=6.12*`.";
    "artifact::bad_crate", "a guest crate cannot be read",
        "The directory has no Cargo.toml with a `[package]` section, or the sources or path \
         dependencies of the package cannot be read.",
        "Point `crate` at the directory of a package, and check that `cargo build` works there.";
    "artifact::bad_package", "a Debian package has unexpected contents",
        "The package does not contain the kernel, modules or sources where chaosrun looks for them.",
        "Choose another version or package of the kernel, or give the path of a kernel file.";
    "artifact::bad_package_name", "invalid Debian package name",
        "The text is neither a package name nor `NAME=VERSION`.",
        "Write a name such as `redis-server`, or `redis-server=5:7.0.15-1~deb12u10`.";
    "artifact::bad_program", "a guest's program cannot run in the guest",
        "The file is not an x86-64 executable or script, or its interpreter or dynamic loader is \
         missing from the guest's file system.",
        "Link the program statically, or use a directory tree, packages or a container image that has \
         everything it needs.";
    "artifact::build_failed", "a build step failed",
        "A `build` command, a kernel build or another tool on the host exited with an error.",
        "Read the log file that the message names; it has the complete output.";
    "artifact::cargo_failed", "cargo cannot build a guest",
        "cargo failed to build the guest crate as a static x86-64 Linux executable.",
        "Fix the first compiler error. The log file that the message names has the complete output.";
    "artifact::changed", "a file changed while in use",
        "The content of a file no longer matches the hash in the plan, so results would not be \
         reproducible.",
        "Run again without modifying the file. If it is in the cache, run `chaosrun artifact clean` \
         first.";
    "artifact::container", "unusable container image",
        "The file is not a Docker or OCI archive of exactly one linux/amd64 image, or it is damaged \
         or too large.",
        "Export the image again with `docker save app -o app.tar`, podman or skopeo.";
    "artifact::fetch_failed", "a download failed",
        "chaosrun cannot download or verify a package or a package list.",
        "Check the network and proxy settings, or set CHAOSRUN_DEBIAN_MIRROR. Cached artifacts need \
         no network; `chaosrun artifact list` shows them.";
    "artifact::io", "cannot read or write an artifact",
        "A file operation failed, usually in the cache.",
        "Check permissions and free space at the path. XDG_CACHE_HOME moves the cache.";
    "artifact::memory", "a node has too little memory for its files",
        "Linux unpacks the initrd into RAM, and the node's files do not fit.",
        "Set `memory` to about three times the size of the files. With a Debian kernel, large trees \
         go on a disk unless the guest has `root \"memory\"`.";
    "artifact::missing_part", "a part of a kernel is missing from the archive",
        "The kernel's package depends on another package that the archive does not have.",
        "Choose another version, package or suite.";
    "artifact::missing_tools", "the host lacks a required tool",
        "A build step needs programs or libraries that are not installed.",
        "Install the packages that the message lists.";
    "artifact::no_cache_home", "no location for the cache",
        "Neither XDG_CACHE_HOME nor HOME is set to an absolute path.",
        "Set XDG_CACHE_HOME to a writable directory.";
    "artifact::no_cargo", "Rust is not installed",
        "A guest is a crate, and cargo or rustc is not on the PATH.",
        "Install Rust from https://rustup.rs, or build a static executable elsewhere and use \
         `binary=\"PATH\"` instead of `crate`.";
    "artifact::no_command", "a guest has no command",
        "The guest is a file tree or an image, and it names no program to start or the program is not \
         in it.",
        "Add a command such as `command \"/usr/bin/app\"` to the guest.";
    "artifact::no_module", "a kernel module is missing",
        "A node needs a driver that is neither built into its kernel nor available as a module.",
        "Check the module's name, or use `kernel \"debian\" package=\"linux-image-amd64\"`, which has \
         more modules than the cloud kernel.";
    "artifact::no_origin", "a file of the plan cannot be located",
        "The plan names a file only by its hash, and its path on this host is unknown.",
        "Compile the plan from its scenario, next to the files that it uses.";
    "artifact::no_package", "unknown Debian package",
        "The package archive has no package of this name.",
        "Check the spelling, or set `suite`. Without it, packages come from Debian 12 (bookworm).";
    "artifact::no_root_on_disk", "the kernel cannot mount a root disk",
        "A root file system on a disk needs squashfs and overlayfs, which this kernel lacks.",
        "Use `kernel \"debian\"`, or keep the root in memory.";
    "artifact::no_suite", "unknown or unreachable Debian suite",
        "The archive lists no packages for the suite.",
        "Check the suite's name, such as `bookworm` or `trixie`, and the network.";
    "artifact::no_version", "a package version is not available",
        "The suite has the package, but not in the requested version.",
        "Choose one of the listed versions, another `suite`, or a dated one such as \
         `bookworm@2026-12-23`.";
    "artifact::not_a_file", "the kernel is not a regular file",
        "The path is a directory, a device or another special file.",
        "Give the path of a vmlinux or bzImage file.";
    "artifact::not_lockable", "packages cannot be locked",
        "They come from another archive than Debian's, such as Ubuntu's or a vendor's. Only Debian's \
         snapshot archive is searched for replaced versions.",
        "Name a Debian `suite` that has the packages, or add the files to the guest yourself.";
    "artifact::not_run", "a recording needs a build that is not allowed",
        "The cache lacks the output of a build command. chaosrun does not run commands from \
         recordings, which may come from anyone.",
        "Run the scenario on this host first, or ask the author to `chaosrun pack` the recording. If \
         you trust it, set CHAOSRUN_ALLOW_BUILD=1.";
    "artifact::nothing_made", "a build command produced no output",
        "The command succeeded but did not create $OUT.",
        "Make it write a file or directory there, as in `go build -o $OUT .`.";
    "artifact::other_kernel", "the kernel differs from the plan's",
        "The kernel's name now refers to other content than when the plan was compiled.",
        "Compile the plan again, or give the path of the original kernel.";
    "artifact::too_large", "a file is too large for a guest's memory",
        "A kernel, initrd or guest file exceeds the limit for files that are loaded into RAM.",
        "Check the path. Put large data on a disk, as its `image` or `base`.";
    "artifact::unknown", "unknown kernel",
        "The argument is neither the name of a known kernel nor an existing file.",
        "Use a name from `chaosrun artifact list`, or the path of a vmlinux or bzImage.";
    "initrd::bad_kind", "unsupported file type in a guest's tree",
        "The directory contains something that a cpio archive cannot hold, such as a socket.",
        "Remove it from the directory.";
    "initrd::bad_link", "invalid hard link in a guest's files",
        "The link's target is missing, or is a directory or a symbolic link.",
        "Add the target first, and link only to files.";
    "initrd::bad_path", "invalid path in a guest's files",
        "The path is empty, too long, or contains `.`, `..` or a NUL byte.",
        "Use a normalized path of at most 4095 bytes.";
    "initrd::conflict", "conflicting paths in a guest's files",
        "One entry needs the path to be a directory, and another makes it a file or a link.",
        "Remove or rename one of the two.";
    "initrd::io", "cannot read a guest's file",
        "A file or directory for the initrd cannot be read on the host.",
        "Check the path and its permissions.";
    "initrd::too_large", "the initrd is too large",
        "The guest's files exceed the size limit of an archive that is unpacked into RAM.",
        "Put large files on a disk.";
}
