# mkChaosKernel: a small kernel, by the script and the answers to Kconfig of `chaosrun artifact build`, but
# from kernel.org's source instead of Debian's. The result has `vmlinux`, `System.map` and `config`.
{ pkgs }:
{
  # Whether machines can be on networks.
  virtioNet ? true,
  # Whether the kernel reports its own coverage.
  kcov ? false,
  # Whether it is for the kvm engine, and does without the time stamp counter.
  kvm ? false,
  # More answers, a line each, as in `CONFIG_BTRFS_FS=y`.
  extraConfig ? "",
}:
let
  inherit (pkgs) lib;
  fragments =
    [ "../recipe/tiny.config" ]
    ++ lib.optional kcov "../recipe/tiny-kcov.config"
    ++ lib.optional kvm "../recipe/tiny-kvm.config"
    ++ [ (pkgs.writeText "extra.config" (lib.optionalString (!virtioNet) "CONFIG_VIRTIO_NET=n\n" + extraConfig)) ];
in
pkgs.stdenv.mkDerivation {
  pname = "chaosrun-tiny" + lib.optionalString kcov "-kcov" + lib.optionalString kvm "-kvm";
  inherit (pkgs.linux_6_12) version src;
  depsBuildBuild = [ pkgs.buildPackages.stdenv.cc ];
  nativeBuildInputs = with pkgs; [
    bc
    bison
    elfutils
    flex
    perl
  ];
  hardeningDisable = [ "all" ];
  postPatch = "patchShebangs scripts tools";
  # The script takes an archive, and would take away by what variables Nix's compilers find libraries.
  buildPhase = ''
    cp -r --no-preserve=mode ${../../guests/kernel} ../recipe
    substituteInPlace ../recipe/build.sh --replace-fail '$(compgen -e)' ""
    tar -C .. -cf ../linux.tar "$(basename "$PWD")"
    unset src
    CHAOSRUN_JOBS=$NIX_BUILD_CORES \
      bash ../recipe/${if kvm then "tiny-kvm.sh" else "build.sh"} ../linux.tar ../work $out ${toString fragments}
  '';
  dontInstall = true;
  dontFixup = true;
}
