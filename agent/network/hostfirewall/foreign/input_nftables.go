package foreign

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
)

// This file evaluates the input rules of nftables. It executes their expressions as the kernel would, with registers whose
// content can be unknown.

// readInputChains returns the chains of a family at the input hook, except those of this package.
func readInputChains(family string, number uint8) (filters []*InputFilter, err error) {
	chains, err := nftables.Ask(number, unix.NFT_MSG_GETCHAIN, unix.NFT_MSG_NEWCHAIN, unix.NLM_F_DUMP)
	if err != nil {
		return nil, err
	}
	tables := map[string]map[string][]inputRule{}
	for _, a := range chains {
		name := Chain{Family: family, Table: nftables.StringOf(a[unix.NFTA_CHAIN_TABLE]), Name: nftables.StringOf(a[unix.NFTA_CHAIN_NAME])}
		isInput := numberOf(attributesOf(a[unix.NFTA_CHAIN_HOOK])[unix.NFTA_HOOK_HOOKNUM]) == unix.NF_INET_LOCAL_IN
		if !isInput || name.Table == "skep" || nftables.StringOf(a[unix.NFTA_CHAIN_TYPE]) != "filter" {
			continue
		}
		if tables[name.Table] == nil {
			t := &inputTable{family: number, name: name.Table, sets: map[string][]setElement{}}
			if tables[name.Table], err = t.readRules(); err != nil {
				return filters, err
			}
		}
		filters = append(filters, &InputFilter{
			Chain: name, Program: "nftables", policyDrop: numberOf(a[unix.NFTA_CHAIN_POLICY]) == kernelDrop, chains: tables[name.Table],
		})
	}
	return filters, nil
}

// An inputTable is a table of nftables with a chain at the input hook.
type inputTable struct {
	family uint8
	name   string
	// sets contains those that a rule has needed so far. A set of addresses, which can be very large, is never read.
	sets map[string][]setElement
}

func (t *inputTable) readRules() (map[string][]inputRule, error) {
	rules, err := nftables.Ask(t.family, unix.NFT_MSG_GETRULE, unix.NFT_MSG_NEWRULE, unix.NLM_F_DUMP, nftables.TextAttribute(unix.NFTA_RULE_TABLE, t.name))
	chains := map[string][]inputRule{}
	for _, a := range rules {
		chain, expressions := nftables.StringOf(a[unix.NFTA_RULE_CHAIN]), listOf(a[unix.NFTA_RULE_EXPRESSIONS])
		chains[chain] = append(chains[chain], func(c Connection) effect { return t.execute(expressions, c) })
	}
	return chains, err
}

// listOf returns the elements of a list attribute.
func listOf(value []byte) (list []netns.Attributes) {
	elements, _ := nl.ParseRouteAttr(value) // the kernel sends whole attributes
	for _, element := range elements {
		list = append(list, attributesOf(element.Value))
	}
	return list
}

// registers contains the known values by the number of their register. A concatenation of several values counts as unknown,
// because the first of them is shorter than what it is compared with.
type registers map[uint32][]byte

// execute evaluates a rule. An expression that it does not know may match.
func (t *inputTable) execute(expressions []netns.Attributes, c Connection) effect {
	e, values := effect{match: always}, registers{}
	isSource := false // the last value that the rule has loaded is the address of the source, or a prefix of it
	for _, expression := range expressions {
		data, condition := attributesOf(expression[unix.NFTA_EXPR_DATA]), always
		constant := func(attribute uint16) []byte { return attributesOf(data[attribute])[unix.NFTA_DATA_VALUE] }
		switch nftables.StringOf(expression[unix.NFTA_EXPR_NAME]) {
		case "counter", "log":
		case "objref":
			if numberOf(data[unix.NFTA_OBJREF_IMM_TYPE]) != unix.NFT_OBJECT_COUNTER {
				condition = maybe
			}
		case "meta":
			isSource = false
			values[numberOf(data[unix.NFTA_META_DREG])] = c.meta(numberOf(data[unix.NFTA_META_KEY]))
		case "ct":
			isSource = false
			values[numberOf(data[unix.NFTA_CT_DREG])] = newConnection[numberOf(data[unix.NFTA_CT_KEY])]
		case "payload":
			header, offset := numberOf(data[unix.NFTA_PAYLOAD_BASE]), numberOf(data[unix.NFTA_PAYLOAD_OFFSET])
			isSource = header == unix.NFT_PAYLOAD_NETWORK_HEADER && offset == inputSourceOffsets[c.family()]
			values[numberOf(data[unix.NFTA_PAYLOAD_DREG])] = c.payload(header, offset, numberOf(data[unix.NFTA_PAYLOAD_LEN]))
		case "bitwise":
			values[numberOf(data[unix.NFTA_BITWISE_DREG])] = masked(
				values[numberOf(data[unix.NFTA_BITWISE_SREG])], constant(unix.NFTA_BITWISE_MASK), constant(unix.NFTA_BITWISE_XOR))
		case "cmp":
			condition = compare(values[numberOf(data[unix.NFTA_CMP_SREG])], numberOf(data[unix.NFTA_CMP_OP]), constant(unix.NFTA_CMP_DATA))
			if isSource {
				condition = c.sourceMatch().invertedIf(numberOf(data[unix.NFTA_CMP_OP]) == unix.NFT_CMP_NEQ)
			}
		case "range":
			value := values[numberOf(data[unix.NFTA_RANGE_SREG])]
			condition = min(compare(value, unix.NFT_CMP_GTE, constant(unix.NFTA_RANGE_FROM_DATA)), compare(value, unix.NFT_CMP_LTE, constant(unix.NFTA_RANGE_TO_DATA)))
			if isSource {
				condition = c.sourceMatch()
			}
			condition = condition.invertedIf(numberOf(data[unix.NFTA_RANGE_OP]) == unix.NFT_RANGE_NEQ)
		case "lookup":
			found := t.lookUp(nftables.StringOf(data[unix.NFTA_LOOKUP_SET]), values[numberOf(data[unix.NFTA_LOOKUP_SREG])])
			if isSource {
				found.match = c.sourceMatch()
			}
			condition = found.match.invertedIf(numberOf(data[unix.NFTA_LOOKUP_FLAGS])&unix.NFT_LOOKUP_F_INV != 0)
			if register := data[unix.NFTA_LOOKUP_DREG]; register != nil && numberOf(register) == unix.NFT_REG_VERDICT {
				e.verdict, e.target = found.verdict, found.target
			} else {
				delete(values, numberOf(register))
			}
		case "immediate":
			if register := numberOf(data[unix.NFTA_IMMEDIATE_DREG]); register == unix.NFT_REG_VERDICT {
				e.verdict, e.target = verdictOf(data[unix.NFTA_IMMEDIATE_DATA])
			} else {
				delete(values, register)
			}
		case "reject":
			e.verdict = verdictReject
		case "queue":
			e.verdict = verdictUnknown
		case "target":
			e.verdict = verdictOfTarget(nftables.StringOf(data[unix.NFTA_TARGET_NAME]))
		default:
			condition, isSource = maybe, false
			clear(values)
		}
		if e.match = min(e.match, condition); e.match == never {
			break
		}
	}
	return e
}

// inputSourceOffsets has the offset of the source address in the header of each family.
var inputSourceOffsets = map[uint8]uint32{unix.NFPROTO_IPV4: 12, unix.NFPROTO_IPV6: 8}

// newConnection contains what connection tracking knows about the first packet: the state "new", and no address translation.
var newConnection = map[uint32][]byte{unix.NFT_CT_STATE: nl.Uint32Attr(1 << 3), unix.NFT_CT_STATUS: nl.Uint32Attr(0)}

// meta returns a value of the expression meta, or nil if it is not known.
func (c Connection) meta(key uint32) []byte {
	switch key {
	case unix.NFT_META_IIF:
		return nl.Uint32Attr(uint32(c.LinkIndex))
	case unix.NFT_META_IIFNAME:
		name := make([]byte, unix.IFNAMSIZ)
		copy(name, c.Link)
		return name
	case unix.NFT_META_NFPROTO:
		return []byte{c.family()}
	case unix.NFT_META_L4PROTO:
		return []byte{protocolNumber(c.Protocol)}
	}
	return nil
}

func (c Connection) family() uint8 {
	if c.IPv6 {
		return unix.NFPROTO_IPV6
	}
	return unix.NFPROTO_IPV4
}

// payload returns a field of the first packet, or nil if it is not known.
func (c Connection) payload(header, offset, length uint32) []byte {
	const portOffset = 2
	switch [3]uint32{header, offset, length} {
	case [3]uint32{unix.NFT_PAYLOAD_NETWORK_HEADER, protocolOffsets[c.family()], 1}:
		return []byte{protocolNumber(c.Protocol)}
	case [3]uint32{unix.NFT_PAYLOAD_TRANSPORT_HEADER, portOffset, 2}:
		return binary.BigEndian.AppendUint16(nil, c.Port)
	}
	return nil
}

// masked returns value & mask ^ xor, or nil for an unknown value and for other operations.
func masked(value, mask, xor []byte) (result []byte) {
	if len(value) < len(mask) || len(xor) != len(mask) {
		return nil
	}
	for i := range mask {
		result = append(result, value[i]&mask[i]^xor[i])
	}
	return result
}

// compare compares the beginning of a value with a constant.
func compare(value []byte, operator uint32, constant []byte) match {
	if len(value) < len(constant) {
		return maybe
	}
	order := bytes.Compare(value[:len(constant)], constant)
	return matchIf(map[uint32]bool{
		unix.NFT_CMP_EQ: order == 0, unix.NFT_CMP_NEQ: order != 0, unix.NFT_CMP_LT: order < 0,
		unix.NFT_CMP_LTE: order <= 0, unix.NFT_CMP_GT: order > 0, unix.NFT_CMP_GTE: order >= 0,
	}[operator])
}

// A setElement is an element of a set or of a verdict map. An interval is two elements: its first key, and the key after its last.
type setElement struct {
	key, data    []byte
	endsInterval bool
}

// lookUp returns whether a set has a value, and for a verdict map, the verdict.
func (t *inputTable) lookUp(set string, value []byte) effect {
	unknown := effect{match: maybe, verdict: verdictUnknown}
	if value == nil {
		return unknown
	}
	elements, err := t.readSet(set)
	if err != nil || slices.ContainsFunc(elements, func(x setElement) bool { return len(x.key) != len(value) }) {
		return unknown
	}
	hasIntervals := slices.ContainsFunc(elements, func(x setElement) bool { return x.endsInterval })
	var found *setElement
	for i, x := range elements {
		order := bytes.Compare(x.key, value)
		if order > 0 || order < 0 && !hasIntervals {
			continue
		}
		// An interval can begin where another one ends.
		if found == nil || bytes.Compare(x.key, found.key) > 0 || bytes.Equal(x.key, found.key) && !x.endsInterval {
			found = &elements[i]
		}
	}
	if found == nil || found.endsInterval {
		return effect{match: never}
	}
	v, target := verdictOf(found.data)
	return effect{always, v, target}
}

func (t *inputTable) readSet(name string) ([]setElement, error) {
	if elements, isRead := t.sets[name]; isRead {
		return elements, nil
	}
	messages, err := nftables.Ask(t.family, unix.NFT_MSG_GETSETELEM, unix.NFT_MSG_NEWSETELEM, unix.NLM_F_DUMP,
		nftables.TextAttribute(unix.NFTA_SET_ELEM_LIST_TABLE, t.name), nftables.TextAttribute(unix.NFTA_SET_ELEM_LIST_SET, name))
	if err != nil {
		return nil, err
	}
	var elements []setElement
	for _, message := range messages {
		for _, a := range listOf(message[unix.NFTA_SET_ELEM_LIST_ELEMENTS]) {
			elements = append(elements, setElement{
				key: attributesOf(a[unix.NFTA_SET_ELEM_KEY])[unix.NFTA_DATA_VALUE], data: a[unix.NFTA_SET_ELEM_DATA],
				endsInterval: numberOf(a[unix.NFTA_SET_ELEM_FLAGS])&unix.NFT_SET_ELEM_INTERVAL_END != 0,
			})
		}
	}
	t.sets[name] = elements
	return elements, nil
}
