#!/bin/bash
# Submits a search as a Slurm array, and a merge that starts when all shards have ended. Run it in the project
# directory, on a file system that the nodes share. With SBATCH_WAIT=1 it waits and exits with the verdict.
set -euo pipefail
if (($# < 3)); then
    echo "usage: $0 SCENARIO SHARDS NEW_DIRECTORY [SBATCH_OPTION...]" >&2
    exit 2
fi
export SCENARIO=$1 SHARDS=$2 OUT=$3
options=(--parsable --export=ALL --cpus-per-task=4 --mem=8G "${@:4}")
# Fails for an existing directory, whose old shards would be merged too.
mkdir -- "$OUT"

# A requeued task starts its shard again.
array=$(
    unset SBATCH_WAIT
    sbatch "${options[@]}" --job-name=chaosrun-shard --array="1-$SHARDS" --output="$OUT/shard-%a.log" <<'END'
#!/bin/sh
exec chaosrun explore "$SCENARIO" --no-exchange --partition "$SLURM_ARRAY_TASK_ID/$SHARDS" \
    --jobs "$SLURM_CPUS_PER_TASK" --discard-findings --out "$OUT/shards/$SLURM_ARRAY_TASK_ID"
END
)

# Not `afterok`: a shard with a finding exits with 1, and the merge reports a missing one.
options+=(--dependency="afterany:${array%%;*}")
sbatch "${options[@]}" --job-name=chaosrun-merge --output="$OUT/merge.log" <<'END'
#!/bin/sh
exec chaosrun merge "$OUT/shards" --out "$OUT/merged"
END
