# mkChaosKernel: a minimal kernel, built with the script and configuration of `chaosrun artifact build`, but
# from kernel.org's source instead of Debian's. The output contains `vmlinux`, `System.map` and `config`.
{ pkgs }:
{
  # Whether to include the network driver.
  virtioNet ? true,
  # Whether to include kernel coverage (KCOV).
  kcov ? false,
  # Whether to build for the kvm engine, without RDTSC.
  kvm ? false,
  # Extra Kconfig lines, such as `CONFIG_BTRFS_FS=y`.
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
  # The script expects an archive. It also clears the environment, which Nix's compilers need to find libraries.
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
