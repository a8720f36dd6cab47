package nftables

import (
	"context"
	"encoding/binary"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
)

// A Table contains the parts of an nftables table "skep" as nft prints them: "chain input" → its rules. It
// is nil if there is no table.
type Table map[string]string

// Tables contains the tables for "ip" and "ip6", the second one only if the kernel supports it.
type Tables map[string]Table

// ReadTables returns the tables in the thread's namespace.
func ReadTables(ctx context.Context, families ...string) (Tables, error) {
	all := Tables{}
	for _, family := range families {
		out, err := listWithNft(ctx, "--stateless", "list", "ruleset", family)
		if err != nil {
			return nil, err
		}
		all[family] = parseTable(out, family)
	}
	return all, nil
}

// listWithNft returns what nft prints for a command that changes nothing.
func listWithNft(ctx context.Context, arguments ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, nftTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "nft", arguments...).Output()
	switch {
	case hasCrashed(err):
		return "", errNftCrash
	case err != nil:
		return "", fmt.Errorf("nft %s: %w", strings.Join(arguments, " "), err)
	}
	return string(out), nil
}

// parseTable finds the table of a family in a ruleset that nft has printed.
func parseTable(ruleset, family string) Table {
	_, text, has := strings.Cut("\n"+ruleset, "\ntable "+family+" skep {\n")
	if !has {
		return nil
	}
	text, _, _ = strings.Cut("\n"+text, "\n}")
	parts := Table{}
	for part := range strings.SplitSeq(text, "\t}") { // nft 0.9.8 prints no line break at the end of a counter
		name, content, _ := strings.Cut(part, "{\n")
		if name = strings.TrimSpace(name); name != "" {
			parts[name] = sortElements(content)
		}
	}
	return parts
}

// sortElements sorts the elements of a set or map. The kernel lists them in any order. It omits those of a set that
// packets fill.
func sortElements(content string) string {
	before, elements, has := strings.Cut(content, "elements = {")
	if strings.Contains(before, "\ttimeout ") {
		return strings.TrimSpace(before)
	}
	if !has {
		return content
	}
	all := strings.Split(strings.TrimSuffix(strings.TrimSpace(elements), "}"), ",")
	for i, e := range all {
		all[i] = strings.TrimSpace(e)
	}
	slices.Sort(all)
	return before + strings.Join(all, ", ")
}

// ReadCounters adds the values of all named counters in the tables. The caller's thread is in the
// namespace.
func ReadCounters(values map[string]uint64) error {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		answers, err := Ask(family, unix.NFT_MSG_GETOBJ, unix.NFT_MSG_NEWOBJ, unix.NLM_F_DUMP,
			nl.NewRtAttr(unix.NFTA_OBJ_TABLE, nl.ZeroTerminated("skep")), nl.NewRtAttr(unix.NFTA_OBJ_TYPE, nl.BEUint32Attr(unix.NFT_OBJECT_COUNTER)))
		if err != nil {
			return fmt.Errorf("read the counters of nftables: %w", err)
		}
		for _, object := range answers {
			data, err := netns.ParseAttributes(object[unix.NFTA_OBJ_DATA])
			if err != nil {
				return fmt.Errorf("read the counters of nftables: %w", err)
			}
			if packets := data[unix.NFTA_COUNTER_PACKETS]; len(packets) == 8 {
				values[strings.TrimRight(string(object[unix.NFTA_OBJ_NAME]), "\x00")] += binary.BigEndian.Uint64(packets)
			}
		}
	}
	return nil
}
