{
  inputs.chaosrun.url = "github:chaosrun/chaosrun";

  outputs =
    { self, chaosrun }:
    let
      system = "x86_64-linux";
      inherit (chaosrun.lib.${system}) mkChaosTest;
      inherit (chaosrun.packages.${system}) guests;
    in
    {
      # `nix build .#checks.x86_64-linux.answers.report` puts the reports in ./result, even after a failure.
      checks.${system}.answers = mkChaosTest {
        name = "answers";
        scenario = ./answers.kdl;
        # Put your own static program here.
        guests.net = "${guests}/bin/chaosrun-net";
      };
    };
}
