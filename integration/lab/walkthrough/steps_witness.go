package walkthrough

import (
	"context"
	"errors"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// StepsWithWitness returns the steps for two managers and a worker that votes, which need their own stage.
func StepsWithWitness() []Step {
	return []Step{
		{"16. A worker votes beside two managers, although it cannot read the log", createWitness},
		{"17. The leader of two is killed: the other manager leads with the vote of the worker", killLeaderBesideWitness},
	}
}

func createWitness(ctx context.Context, s *Stage) error {
	if err := s.StartHosts(ctx, three...); err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev01", "ctl swarm init"); err != nil {
		return err
	}
	if err := s.readTokens(ctx, "dev01"); err != nil {
		return err
	}
	if err := errors.Join(s.Join(ctx, "dev02", "worker"), s.Join(ctx, "dev03", "worker")); err != nil {
		return err
	}
	ready := nodes([]string{"dev01", "STATUS", "Ready"}, []string{"dev02", "STATUS", "Ready"}, []string{"dev03", "STATUS", "Ready"})
	if err := s.until(ctx, "dev01", "ctl node ls", "a manager and two workers", time.Now(), settleLimit, ready); err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev01", "ctl node promote dev02", "ctl node promote --witness dev03"); err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev01", "ctl node promote --witness dev03", "tolerates the loss of 1 of 3 voters"); err != nil {
		return err
	}
	return s.until(ctx, "dev01", "ctl node ls", "two managers and a witness", time.Now(), settleLimit, nodes(
		[]string{"dev01", "STATUS", "Ready", "MANAGER STATUS", "Leader"},
		[]string{"dev02", "STATUS", "Ready", "MANAGER STATUS", "Reachable"},
		[]string{"dev03", "STATUS", "Ready", "MANAGER STATUS", "Witness"},
	))
}

func killLeaderBesideWitness(ctx context.Context, s *Stage) error {
	if err := s.kill(ctx, "dev01"); err != nil {
		return err
	}
	err := s.until(ctx, "dev02", "ctl node ls", "the other manager leads beside the witness", s.killed, takeoverLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		row, err := got.one("HOSTNAME", "dev02")
		if err != nil {
			return err
		}
		return cells(row, "MANAGER STATUS", "Leader")
	})
	if err != nil {
		return err
	}
	return s.explains(ctx, "dev02", "dev01", "dev01: the other managers do not reach it")
}
