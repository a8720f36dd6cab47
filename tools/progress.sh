#!/usr/bin/env bash
# progress.sh PACKAGE... reads the output of "go build -v", which compiles these packages, and prints a line for each
# twentieth of the work, with the remaining time at the speed so far. Other output, such as errors, passes through.
set -euo pipefail

# The CPU time of a package in milliseconds, as the mean on a server CPU of 2 GHz, with its share of the links.
declare -ri own_cost=1200 other_cost=370

declare -Ai cost=()
declare -i total=0 spent=0 reported=0
for package; do
	[[ $package == github.com/skep-project/skep/* ]] && cost[$package]=own_cost || cost[$package]=other_cost
done
for package in "${!cost[@]}"; do total+=${cost[$package]}; done
declare -ri count=${#cost[@]}

# about SECONDS
about() { if (($1 < 90)); then echo 'a minute or less'; else echo "about $((($1 + 30) / 60)) minutes"; fi; }

# Packages wait for their imports, so the CPUs are a tenth idle, and more than eight hardly help.
declare -ri cpus=$(nproc)
declare -ri expected=$((total / 900 / (cpus < 8 ? cpus : 8)))
((count == 0)) || echo "Compiling $count packages, which takes $(about $expected) on $cpus CPUs. Later runs reuse them."

while IFS= read -r line; do
	if ! [[ $line =~ ^[[:alnum:]._~/-]+$ ]]; then
		printf '%s\n' "$line"
	elif [ -n "${cost[$line]-}" ]; then
		spent+=${cost[$line]}
		unset "cost[$line]"
		((20 * spent / total > reported)) || continue
		reported=$((20 * spent / total))
		# The first packages are not typical.
		printf '%3d %%  %d of %d packages, %s left\n' $((5 * reported)) $((count - ${#cost[@]})) $count \
			"$(about $((reported < 4 ? expected * (total - spent) / total : SECONDS * (total - spent) / spent)))"
	fi
done
