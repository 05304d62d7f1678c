# chaosrun, and the programs that its guests run.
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
    # Compressors come from the sources in their crates, as in every other build.
    dontCargoUseSystemLibs = true;
    # The tests fetch Debian's kernels and packages.
    doCheck = false;
  };

  # Static, since they are all that there is on a machine; and without symbols, which each boot would copy.
  guests = rustPlatform.buildRustPackage (
    common
    // {
      pname = "chaosrun-guests";
      cargoBuildFlags = lib.concatMap (guest: [ "--package=chaosrun-${guest}" ]) [
        "demo"
        "init"
        "net"
        "raft"
        "redis"
      ];
      env.RUSTFLAGS = "-C target-feature=+crt-static -L native=${pkgs.glibc.static}/lib";
      # nixpkgs turns cargo's own stripping off, and by default removes only debug information.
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
      cargoBuildFlags = [ "--package=chaosrun-sdk-c" ];
      postInstall = ''
        mv $out/lib/libchaosrun_sdk_c.a $out/lib/libchaosrun.a
        install -D --mode 644 sdk/include/chaosrun.h $out/include/chaosrun.h
      '';
    }
  );

  # Something that cargo does with the sources instead of building programs.
  inspected =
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
  inherit chaosrun guests sdk;
  lints = inspected "lints" [ pkgs.clippy ] ''
    cargo clippy --offline --release --workspace --all-targets -- -D warnings
  '';
  # All that need neither a network nor a kernel. `.ci/run` has the others.
  tests = inspected "tests" [ ] ''
    cargo test --offline --release ${
      lib.concatMapStringsSep " " (name: "--package chaosrun-${name}") [
        "chance"
        "judge"
        "language"
        "protocol"
        "vmm"
        "x86"
      ]
    }
  '';
}
