# The packages: chaosrun, its guest programs and the C SDK.
{ pkgs }:
let
  inherit (pkgs) lib rustPlatform;

  common = {
    version = (lib.importTOML ../../Cargo.toml).workspace.package.version;
    src = lib.fileset.toSource {
      root = ../..;
      fileset = lib.fileset.unions [
        ../../Cargo.toml
        ../../Cargo.lock
        ../../LICENSE-APACHE
        ../../LICENSE-MIT
        ../../guests
        ../.
        ../../sdk
        ../../vmm
      ];
    };
    cargoLock.lockFile = ../../Cargo.lock;
    # Build the compression libraries from their crates, as other builds do.
    dontCargoUseSystemLibs = true;
    # The tests fetch Debian's kernels and packages.
    doCheck = false;
  };

  staticFlags = "-C target-feature=+crt-static -L native=${pkgs.glibc.static}/lib";

  # Static, because a guest has no libraries, and stripped, because each boot would copy the symbols.
  guests = rustPlatform.buildRustPackage (
    common
    // {
      pname = "chaosrun-guests";
      buildType = "chaosrun";
      cargoBuildFlags = lib.concatMap (guest: [ "--package=chaosrun-${guest}" ]) [
        "demo"
        "guest"
        "init"
        "net"
        "raft"
        "redis"
      ];
      env.RUSTFLAGS = staticFlags;
      # nixpkgs turns cargo's own stripping off, and by default removes only debug information.
      stripAllList = [ "bin" ];
    }
  );

  # The workload program with every client, because a check cannot build one on demand.
  workload = rustPlatform.buildRustPackage (
    common
    // {
      pname = "chaosrun-workload";
      cargoRoot = "guests/workload";
      buildAndTestSubdir = "guests/workload";
      cargoLock.lockFile = ../../guests/workload/Cargo.lock;
      buildFeatures = [ "all" ];
      nativeBuildInputs = [ pkgs.protobuf ];
      env.RUSTFLAGS = staticFlags;
      stripAllList = [ "bin" ];
    }
  );

  chaosrun = rustPlatform.buildRustPackage (
    common
    // {
      pname = "chaosrun";
      cargoBuildFlags = [ "--package=chaosrun" ];
      env.CHAOSRUN_INIT = "${guests}/bin/chaosrun-init";
      nativeBuildInputs = [
        pkgs.installShellFiles
        pkgs.makeWrapper
      ];
      postInstall = ''
        for shell in bash fish zsh; do
          $out/bin/chaosrun completions $shell > chaosrun.$shell
        done
        installShellCompletion chaosrun.{bash,fish,zsh}
        $out/bin/chaosrun man $out/share/man/man1
        wrapProgram $out/bin/chaosrun --suffix PATH : ${lib.getBin pkgs.e2fsprogs}/bin
      '';
      meta = {
        description = "Deterministic simulation testing of whole clusters of Linux machines";
        license = with lib.licenses; [
          asl20
          mit
        ];
        mainProgram = "chaosrun";
        platforms = [ "x86_64-linux" ];
      };
    }
  );

  # The SDK for C: `cc program.c -lchaosrun`.
  sdk = rustPlatform.buildRustPackage (
    common
    // {
      pname = "chaosrun-sdk";
      buildType = "chaosrun";
      cargoBuildFlags = [ "--package=chaosrun-sdk-c" ];
      postInstall = ''
        mv $out/lib/libchaosrun_sdk_c.a $out/lib/libchaosrun.a
        install -D --mode 644 sdk/include/chaosrun.h $out/include/chaosrun.h
      '';
    }
  );

  # A check that runs cargo on the sources and installs nothing.
  cargoCheck =
    name: tools: script:
    rustPlatform.buildRustPackage (
      common
      // {
        pname = "chaosrun-${name}";
        # Tests read documents and examples.
        src = ../..;
        env.CHAOSRUN_INIT = "${guests}/bin/chaosrun-init";
        nativeBuildInputs = tools;
        buildPhase = script;
        installPhase = "touch $out";
      }
    );
in
{
  inherit chaosrun guests sdk workload;
  lints = cargoCheck "lints" [ pkgs.clippy ] ''
    cargo clippy --offline --release --workspace --all-targets -- -D warnings
  '';
  # The tests that need neither a network nor a kernel. `.ci/run` runs the others.
  tests = cargoCheck "tests" [ ] ''
    cargo test --offline --release ${
      lib.concatMapStringsSep " " (name: "--package chaosrun-${name}") [
        "chance"
        "checkers"
        "judge"
        "language"
        "outcome"
        "protocol"
        "vmm"
        "x86"
      ]
    }
  '';
}
