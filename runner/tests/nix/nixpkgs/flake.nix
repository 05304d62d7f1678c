{
  description = "As much of nixpkgs as flake.nix asks for, over the programs of this machine";

  # Packages are not built, but taken from the folder that CHAOSRUN_PREBUILT names, by their `pname`.
  outputs =
    { self }:
    let
      system = "x86_64-linux";
      lib = import ./lib.nix;

      runCommand =
        name: attributes: script:
        derivation {
          inherit name system;
          builder = "/bin/bash";
          # Nix kills a builder that has closed its output, as `cp` does before it ends (NixOS/nix#2176). With
          # something behind it, the shell stays and is the builder.
          args = [
            "-euc"
            "${script}\n:"
          ];
          PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        }
        // (attributes.passthru or { });

      prebuilt =
        { pname, ... }@package:
        runCommand pname {
          passthru = {
            src = package.src or null;
            meta = package.meta or { };
          };
        } "cp -r ${builtins.getEnv "CHAOSRUN_PREBUILT"}/${pname} $out";

      writeText = name: text: runCommand name { } "printf %s ${lib.escapeShellArg text} > $out";

      # What is there on this machine, or is not needed for what is tested.
      present = lib.genAttrs [
        "bc"
        "bison"
        "busybox"
        "clippy"
        "cpio"
        "e2fsprogs"
        "elfutils"
        "flex"
        "installShellFiles"
        "just"
        "makeWrapper"
        "nixfmt-tree"
        "perl"
        "rust-analyzer"
        "rustfmt"
        "zstd"
      ] (name: runCommand name { } "mkdir $out");

      pkgs = present // {
        inherit lib runCommand writeText;
        buildPackages = pkgs;
        formats.toml = _: { generate = name: value: writeText name (lib.toTOML value); };
        glibc.static = "/usr";
        linux_6_12 = {
          version = "6.12";
          src = "linux.tar.xz";
        };
        mkShell = _: runCommand "shell" { } "mkdir $out";
        rustPlatform.buildRustPackage = prebuilt;
        stdenv = {
          cc = "gcc";
          mkDerivation = prebuilt;
        };
        writeShellScriptBin =
          name: script:
          let
            text = writeText name "#!/bin/bash\n${script}";
          in
          runCommand name { } "install -D ${text} $out/bin/${name}";
      };
    in
    {
      legacyPackages.${system} = pkgs;
    };
}
