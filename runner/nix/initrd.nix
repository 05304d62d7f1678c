# mkChaosInitrd: an initial RAM disk whose first process is a program of yours.
{ pkgs }:
{
  # A static program: its path, or the package whose main program it is.
  init,
  # More files: what they are called on the machine, and where they are.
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
