package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// The figures of the scenario client.
const (
	clientCPU        = "CPU of ctl service ls"
	otherClientCPU   = clientCPU + " with the other version"
	clientAgainstOld = clientCPU + againstIt
)

// clientCost compares the CPU time of the process of "ctl service ls" with that of another version. Both ask the same manager.
// They take turns, so that other work on the machine slows both.
func clientCost(ctx context.Context, env *environment) error {
	if _, err := env.create(ctx, "web", env.replicas); err != nil {
		return err
	}
	ownCtl, otherCtl := filepath.Join(env.dir, "own-ctl"), filepath.Join(env.dir, "other-ctl")
	if err := errors.Join(copyProgram(env.ctl, ownCtl), copyProgram(env.baseCtl, otherCtl)); err != nil {
		return err
	}
	rounds := 10 * env.pace.ones
	var own, other time.Duration
	for range rounds {
		for ctl, sum := range map[string]*time.Duration{ownCtl: &own, otherCtl: &other} { // in a random order
			command := exec.CommandContext(ctx, ctl, "--run-dir", filepath.Join(env.swarm.managers[0].dir, "run"), "service", "ls")
			command.Env = []string{"HOME=" + env.dir} // without the contexts of the user
			if out, err := command.CombinedOutput(); err != nil {
				return fmt.Errorf("%v: %w: %s", command, err, out)
			}
			*sum += command.ProcessState.UserTime() + command.ProcessState.SystemTime()
		}
	}
	env.record(clientCPU, "ms", cpu, millis(own)/float64(rounds))
	env.record(otherClientCPU, "ms", cpu, millis(other)/float64(rounds))
	env.record(clientAgainstOld, "×", plain, float64(own)/float64(other))
	return nil
}

// copyProgram writes a binary anew. The CPU time of a start differs by up to a fifth with the way in which the file came into the page
// cache, so both versions must get there in the same way.
func copyProgram(from, to string) error {
	program, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, program, 0o700)
}
