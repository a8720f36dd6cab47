package nftables

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// tableHandle is NFTA_TABLE_HANDLE.
const tableHandle = 4

// Handles identify the tables "skep" of a namespace and their rules. The kernel never uses a handle twice. So the value changes if a
// program deletes or adds a rule, or replaces a table, even by a saved copy. Unlike the generation, the value does not change
// with other tables. It does not change with elements either.
type Handles struct {
	tables, rules string
}

// IsZero reports whether there is no rule.
func (h Handles) IsZero() bool { return h.rules == "" }

// ReadHandles returns the handles in the thread's namespace. The cost does not depend on the size of other programs' tables.
func ReadHandles() (h Handles, err error) {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		tables, tablesErr := Ask(family, unix.NFT_MSG_GETTABLE, unix.NFT_MSG_NEWTABLE, unix.NLM_F_DUMP)
		rules, rulesErr := Ask(family, unix.NFT_MSG_GETRULE, unix.NFT_MSG_NEWRULE, unix.NLM_F_DUMP,
			nl.NewRtAttr(unix.NFTA_RULE_TABLE, nl.ZeroTerminated("skep")))
		if err := errors.Join(tablesErr, rulesErr); err != nil {
			return Handles{}, fmt.Errorf("read the rules of nftables: %w", err)
		}
		for _, t := range tables {
			if StringOf(t[unix.NFTA_TABLE_NAME]) == "skep" {
				h.tables += string(t[tableHandle])
			}
		}
		for _, r := range rules {
			h.rules += string(r[unix.NFTA_RULE_HANDLE])
		}
	}
	return h, nil
}
