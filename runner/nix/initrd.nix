# mkChaosInitrd: an initrd that runs your program as PID 1.
{ pkgs }:
{
  # A static program: a path, or a package with a main program.
  init,
  # Extra files, from their path in the guest to their source.
  files ? { },
}:
let
  inherit (pkgs) lib;
  program = if lib.isDerivation init then lib.getExe init else init;
  add = path: file: "install -D ${file} ./${lib.escapeShellArg path}\n";
in
pkgs.runCommand "initrd.cpio" { nativeBuildInputs = [ pkgs.cpio ]; } ''
  mkdir root && cd root
  install -D -m 755 ${program} init
  ${lib.concatStrings (lib.mapAttrsToList add files)}
  find . -exec touch --no-dereference --date=@0 {} +
  find . | LC_ALL=C sort | cpio --quiet -o -H newc -R 0:0 --reproducible > $out
''
