# mkChaosTest: a scenario as a derivation. It needs no `kvm` feature of the builder, and fetches nothing.
{
  pkgs,
  chaosrun,
  mkChaosKernel,
}:
{
  name,
  # A scenario file. One that names other files is "${./folder}/file.kdl". Without it a cluster of `vms` machines
  # is made, which all boot `initrd`.
  scenario ? null,
  initrd ? null,
  vms ? 3,
  # What machines boot: what mkChaosKernel makes, or a file; null leaves it to the scenario.
  kernel ? mkChaosKernel { },
  # Static programs for guests of the scenario, by their names, instead of what the scenario says.
  guests ? { },
  # One seed, or several as in "1..20".
  seed ? null,
  seeds ? null,
  # How many rounds of how many branches are searched for other timelines.
  rounds ? null,
  branches ? null,
  # Anything else that a scenario can say, which wins; see docs/SCENARIOS.md for the keys in TOML.
  settings ? { },
  # More arguments of `chaosrun run`.
  flags ? [ ],
}:
let
  inherit (pkgs) lib;

  source =
    if scenario != null then
      { include = [ { path = "${scenario}"; } ]; }
    else
      {
        guest.app.initrd = "${initrd}";
        network.lan = { };
        node.vm = {
          replicas = vms;
          guest = [ "app" ];
          network.lan = { };
        };
        faults.random = [ { rate = "1/s"; } ];
        properties.assertions = { };
      };

  given = {
    inherit name;
    schema = 1;
    kernel.path = if lib.isDerivation kernel then "${kernel}/vmlinux" else kernel;
    guest = lib.mapAttrs (_: program: { binary = "${program}"; }) guests;
    run = { inherit seed seeds; };
    explore = { inherit rounds branches; };
  };

  # What is not given is not said, so that the scenario's own settings hold.
  said = lib.filterAttrsRecursive (_: value: value != null && value != { }) given;
  whole = lib.foldl' lib.recursiveUpdate source [
    (lib.filterAttrs (_: value: value != { }) said)
    settings
  ];
  file = (pkgs.formats.toml { }).generate "${name}.toml" whole;

  # Whatever comes of the run is kept, unless it could not be made.
  report = pkgs.runCommand "${name}-report" { } ''
    export XDG_CACHE_HOME=$PWD/cache
    mkdir $out
    code=0
    ${chaosrun}/bin/chaosrun run ${file} --out $out --jobs $NIX_BUILD_CORES ${lib.escapeShellArgs flags} \
      > $out/summary.txt || code=$?
    cat $out/summary.txt
    case $code in
      0 | 1 | 5 | 6) echo $code > $out/exit-code ;;
      *) exit $code ;;
    esac
  '';
in
pkgs.runCommand name
  {
    passthru = {
      inherit report;
      scenario = file;
    };
  }
  ''
    cat ${report}/summary.txt
    echo "reports: ${report}"
    ln -s ${report} $out
    exit $(cat ${report}/exit-code)
  ''
