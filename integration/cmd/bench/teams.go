package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// teamServices is the number of services of a team, and teamReplicas that of their tasks.
	teamServices, teamReplicas = 10, 10
	// teamRounds is how often the two users take turns, so that both meet the same load.
	teamRounds = 4
	// teamCreations is the number of teams that are created at once. Each waits seconds for the volumes of light agents, which list none.
	teamCreations = 10
)

// The figures for the new stacks. A tenth of them is deployed before the early ones, and nine tenths before the last ones.
const (
	allStacks  = "manager CPU, all new stacks"
	earlyStack = "manager CPU, an early new stack"
	lastStack  = "manager CPU, a last new stack"
)

var teamRows = map[string]target{
	allStacks: atMost(120), earlyStack: none, lastStack: none,
	"manager CPU, service ls of an admin": none, "manager CPU, service ls of a team": none, "service ls, team against admin": none,
	"manager CPU, stack deploy of an admin": none, "manager CPU, stack deploy of a team": none, "stack deploy, team against admin": none,
}

// teamCost measures what the same commands cost a manager if the user of a team or an admin runs them. Each deployment changes a label
// of all services of one stack, and no task.
func teamCost(ctx context.Context, env *environment) error {
	if err := env.createTeams(ctx, max(1, env.replicas/(teamServices*teamReplicas))); err != nil {
		return err
	}
	for name, args := range map[string]string{"service ls": "service ls", "stack deploy": env.teamDeploy("t0")} {
		used, calls := map[string]time.Duration{}, map[string]int{}
		for _, user := range slices.Repeat([]string{"admin", "team"}, teamRounds) {
			before, err := env.swarm.mark()
			if err != nil {
				return err
			}
			n, _, err := during(ctx, 1, env.pace.ask/2, func(ctx context.Context, _, _ int) error { return env.runCtl(ctx, "--context "+user+" "+args) })
			u, usageErr := env.since(before)
			if err := errors.Join(err, usageErr); err != nil {
				return err
			}
			used[user], calls[user] = used[user]+u.cpu, calls[user]+n
		}
		each := func(user string) float64 {
			return max(used[user], time.Millisecond).Seconds() * 1000 / float64(max(1, calls[user]))
		}
		env.record("manager CPU, "+name+" of an admin", "ms", cpu, each("admin"))
		env.record("manager CPU, "+name+" of a team", "ms", cpu, each("team"))
		env.record(name+", team against admin", "×", plain, each("team")/each("admin"))
	}
	return nil
}

// createTeams deploys a stack for each team, and makes the contexts admin and team.
func (env *environment) createTeams(ctx context.Context, count int) error {
	stack := []byte("services:\n")
	for i := range teamServices {
		stack = fmt.Appendf(stack, "  s%d: {image: alpine, deploy: {replicas: %d, labels: [run=$RUN]}}\n", i, teamReplicas)
	}
	if err := os.WriteFile(filepath.Join(env.dir, "team.yml"), stack, 0o600); err != nil {
		return err
	}
	var commands []string
	var creations errgroup.Group
	creations.SetLimit(teamCreations)
	local := "--run-dir " + filepath.Join(env.swarm.managers[0].dir, "run") + " "
	for i := range count {
		creations.Go(func() error {
			return env.runCtl(ctx, local+fmt.Sprint("team create --limit-memory 50GiB --limit-rate 100000 t", i))
		})
	}
	if err := creations.Wait(); err != nil {
		return err
	}
	for user, role := range map[string]string{"admin": "--role admin", "team": "--team t0 --role operator"} {
		file := filepath.Join(env.dir, user+".ctx")
		commands = append(commands, "user create "+role+" -o "+file+" "+user, "context create --from "+file+" "+user)
	}
	for _, args := range commands {
		if err := env.runCtl(ctx, local+args); err != nil {
			return err
		}
	}
	return env.deployStacks(ctx, local, count)
}

// deployStacks deploys the first stack of each team, one after another. flags select the manager.
func (env *environment) deployStacks(ctx context.Context, flags string, count int) error {
	start, err := env.swarm.mark()
	if err != nil {
		return err
	}
	used := []time.Duration{0} // by the number of stacks
	for i := range count {
		err := env.deployStack(ctx, flags, fmt.Sprint("t", i))
		u, usageErr := env.since(start)
		if err := errors.Join(err, usageErr); err != nil {
			return err
		}
		used = append(used, u.cpu)
	}
	tenth := max(1, count/10)
	mean := func(first int) float64 { return (used[first+tenth] - used[first]).Seconds() * 1000 / float64(tenth) }
	env.record(allStacks, "s", cpu, used[count].Seconds())
	env.record(earlyStack, "ms", cpu, mean(count/10))
	env.record(lastStack, "ms", cpu, mean(count-tenth))
	return nil
}

// deployStack returns when all tasks of a new stack run.
func (env *environment) deployStack(ctx context.Context, flags, stack string) error {
	err := env.runCtl(ctx, flags+env.teamDeploy(stack))
	for i := 0; i < teamServices && err == nil; i++ {
		_, err = env.until(ctx, fmt.Sprintf("%s_s%d", stack, i), time.Now(), func(v *controlv1.ServiceView) bool { return v.GetRunning() == teamReplicas })
	}
	return err
}

func (env *environment) teamDeploy(stack string) string {
	return "stack deploy --detach --resolve-image never -c " + filepath.Join(env.dir, "team.yml") + " " + stack
}

// runCtl runs a command of ctl in this process. The variable RUN has a new value each time.
func (env *environment) runCtl(ctx context.Context, args string) error {
	var messages strings.Builder
	vars := map[string]string{"HOME": env.dir, "RUN": id.New().String()}
	streams := iostreams.Streams{Out: io.Discard, Err: &messages, Environ: func() []string { return []string{"RUN=" + vars["RUN"]} }}
	streams.LookupEnv = func(name string) (string, bool) { return vars[name], vars[name] != "" }
	if code := cli.Main(ctx, strings.Fields("ctl "+args), streams); code != 0 {
		return fmt.Errorf("ctl %s: exit code %d: %s", args, code, messages.String())
	}
	return nil
}
