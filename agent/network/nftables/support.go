package nftables

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/agent/network/plan"
)

// CheckTables returns why the host does not load one of the tables, in one sentence, or nil. It allows for the time in
// which the kernel loads its modules. The caller's thread is in a namespace that nothing else uses.
func CheckTables(ctx context.Context, tables ...plan.Ruleset) error {
	for _, r := range tables {
		if err := checkRules(ctx, firstNftTimeout, createCommands(r)); err != nil {
			return err
		}
	}
	return nil
}

// FindCrash returns an error if nft crashes on the sets in the namespace of the calling thread. It ignores all other failures.
func FindCrash(ctx context.Context) error {
	if _, err := listWithNft(ctx, "--terse", "list", "sets"); errors.Is(err, errNftCrash) {
		return err
	}
	return nil
}

// checkRules returns why nft does not load rules in time, or nil.
func checkRules(ctx context.Context, timeout time.Duration, commands string) error {
	switch err := runNftWithin(ctx, timeout, commands); {
	case errors.Is(err, errNftTimeout):
		return fmt.Errorf("the host is too busy to load the firewall rules for containers, and tries again: %w", err)
	case errors.Is(err, errNftCrash):
		return err
	case err != nil:
		return fmt.Errorf("the host does not accept the firewall rules for containers, which need Linux 5.10 and nftables 0.9.8 or later: %w", err)
	}
	return nil
}
