// Package nftversion checks that a host has a version of the program nft that can load the rules of container networks.
//
// Package agent/network/nftables loads them.
package nftversion

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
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
	return CheckOutput(string(out))
}

// CheckOutput checks the output of "nft --version", for example
// "nftables v1.0.6 (Lester Gooch #5)". It accepts a version that it does not understand.
func CheckOutput(output string) error {
	version := make([]int, len(oldestNft))
	if n, _ := fmt.Sscanf(output, "nftables v%d.%d.%d", &version[0], &version[1], &version[2]); n < 2 || slices.Compare(version, oldestNft) >= 0 {
		return nil
	}
	_, number, _ := strings.Cut(output, "v")
	number, _, _ = strings.Cut(strings.TrimSpace(number), " ")
	return fmt.Errorf("nftables %.20s is too old for container networks: install version 1.0.6 or later", number)
}
