package nftables

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/network/plan"
)

// oldestNft is the oldest version of nft that accepts the rules.
var oldestNft = []int{1, 0, 6}

// ErrNoProgram means that a host has no nft in its PATH.
var ErrNoProgram = errors.New("the program nft is missing: install the package nftables")

// CheckProgram returns why the program nft cannot load the rules, in one sentence, or nil.
func CheckProgram(ctx context.Context) error {
	out, err := exec.CommandContext(ctx, "nft", "--version").Output()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return ErrNoProgram
	case err != nil:
		return fmt.Errorf("nft --version: %w", err)
	}
	return CheckVersion(string(out))
}

// CheckVersion checks the output of "nft --version", for example
// "nftables v1.0.6 (Lester Gooch #5)". It accepts a version that it does not understand.
func CheckVersion(output string) error {
	version := make([]int, len(oldestNft))
	if n, _ := fmt.Sscanf(output, "nftables v%d.%d.%d", &version[0], &version[1], &version[2]); n < 2 || slices.Compare(version, oldestNft) >= 0 {
		return nil
	}
	_, number, _ := strings.Cut(output, "v")
	number, _, _ = strings.Cut(strings.TrimSpace(number), " ")
	return fmt.Errorf("nftables %.20s is too old for container networks: install version 1.0.6 or later", number)
}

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

// checkRules returns why nft does not load rules in time, or nil.
func checkRules(ctx context.Context, timeout time.Duration, commands string) error {
	switch err := runNftWithin(ctx, timeout, commands); {
	case errors.Is(err, errNftTimeout):
		return fmt.Errorf("the host is too busy to load the firewall rules for containers, and tries again: %w", err)
	case err != nil:
		return fmt.Errorf("the kernel does not accept the firewall rules for containers: %w", err)
	}
	return nil
}
