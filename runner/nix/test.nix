# mkChaosTest: runs a scenario as a derivation. It needs neither the `kvm` system feature nor a network.
{
  pkgs,
  programs,
  mkChaosKernel,
}:
{
  name,
  # A scenario file. If it refers to other files, pass "${./directory}/file.kdl". Without a scenario, the test
  # runs `vms` nodes that boot `initrd`.
  scenario ? null,
  initrd ? null,
  vms ? 3,
  # The kernel: a result of mkChaosKernel, a file, or null for the scenario's own.
  kernel ? mkChaosKernel { },
  # Static programs that replace the scenario's guests, by guest name.
  guests ? { },
  # Whether the scenario has a `workload`, whose program must then be built.
  workloads ? false,
  # The older machine models that such a scenario may pin. Each has its own program, which takes minutes to build.
  workloadModels ? programs.olderModels,
  # One seed, or a range such as "1..20".
  seed ? null,
  seeds ? null,
  # The budget of the search: the number of rounds, and of branches in each.
  rounds ? null,
  branches ? null,
  # Scenario settings that override all others, with the TOML keys of docs/SCENARIOS.md.
  settings ? { },
  # Extra arguments for `chaosrun run`.
  flags ? [ ],
}:
let
  inherit (pkgs) lib;
  inherit (programs) chaosrun modelPrograms newestModel;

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

  # Drop unset arguments, so that the scenario's own settings apply.
  overrides = lib.filterAttrsRecursive (_: value: value != null && value != { }) given;
  whole = lib.foldl' lib.recursiveUpdate source [
    (lib.filterAttrs (_: value: value != { }) overrides)
    settings
  ];
  file = (pkgs.formats.toml { }).generate "${name}.toml" whole;

  # This derivation succeeds for any verdict, so that reports of failures stay in the store.
  report = pkgs.runCommand "${name}-report" { } ''
    export XDG_CACHE_HOME=$PWD/cache
    export CHAOSRUN_PROGRAMS=${modelPrograms (lib.optionals workloads (lib.unique (workloadModels ++ [ newestModel ])))}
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
