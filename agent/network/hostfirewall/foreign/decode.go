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

// This file decodes the rules of nftables as the kernel sends them. The JSON of nft would not do: it lacks the comments of rules
// that iptables-restore has loaded, and older versions do not even name the targets of iptables.

// The verdicts of linux/netfilter.h that package unix lacks.
const (
	kernelDrop   = 0
	kernelAccept = 1
)

var kernelVerdicts = map[int32]verdict{
	kernelDrop: verdictDrop, kernelAccept: verdictAccept, unix.NFT_CONTINUE: verdictNone,
	unix.NFT_JUMP: verdictJump, unix.NFT_GOTO: verdictGoto, unix.NFT_RETURN: verdictReturn,
}

// A field is a part of a packet that a rule loads for a comparison.
type field int

const (
	otherField field = iota
	inputLinkField
	outputLinkField
	familyField
	protocolField
)

var metaFields = map[uint32]field{
	unix.NFT_META_IIFNAME: inputLinkField, unix.NFT_META_OIFNAME: outputLinkField,
	unix.NFT_META_NFPROTO: familyField, unix.NFT_META_L4PROTO: protocolField,
}

// protocolOffsets contains where the header of each family has the protocol.
var protocolOffsets = map[uint8]uint32{unix.NFPROTO_IPV4: 9, unix.NFPROTO_IPV6: 6}

// decodeRule returns the rule of a message, without its handle. An expression that it does not know counts as a condition.
func (e Exception) decodeRule(message netns.Attributes, family uint8) foreignRule {
	rule := ruleParts{comment: commentOf(message[unix.NFTA_RULE_USERDATA])}
	loaded := otherField
	expressions, _ := nl.ParseRouteAttr(message[unix.NFTA_RULE_EXPRESSIONS]) // the kernel sends whole attributes
	for _, element := range expressions {
		expression := attributesOf(element.Value)
		data := attributesOf(expression[unix.NFTA_EXPR_DATA])
		previous := loaded
		loaded = otherField
		switch nftables.StringOf(expression[unix.NFTA_EXPR_NAME]) {
		case "counter", "log":
		case "limit":
			rule.limited = true
			rule.addConditionIf(numberOf(data[unix.NFTA_LIMIT_FLAGS])&unix.NFT_LIMIT_F_INV != 0) // "limit rate over"
		case "objref": // a named object
			rule.addConditionIf(numberOf(data[unix.NFTA_OBJREF_IMM_TYPE]) != unix.NFT_OBJECT_COUNTER)
		case "meta":
			if data[unix.NFTA_META_DREG] != nil { // otherwise it sets the value
				loaded = metaFields[numberOf(data[unix.NFTA_META_KEY])]
			}
			rule.addConditionIf(loaded == otherField)
		case "payload":
			offset, known := protocolOffsets[family]
			inHeader := numberOf(data[unix.NFTA_PAYLOAD_BASE]) == unix.NFT_PAYLOAD_NETWORK_HEADER
			if known && inHeader && numberOf(data[unix.NFTA_PAYLOAD_OFFSET]) == offset {
				loaded = protocolField
			}
			rule.addConditionIf(loaded == otherField)
		case "cmp":
			if numberOf(data[unix.NFTA_CMP_OP]) != unix.NFT_CMP_EQ {
				previous = otherField
			}
			e.addComparison(&rule, previous, attributesOf(data[unix.NFTA_CMP_DATA])[unix.NFTA_DATA_VALUE])
		case "immediate":
			decodeImmediate(&rule, data)
		case "lookup":
			rule.hasProtocol = rule.hasProtocol || previous == protocolField
			rule.addConditionIf(previous != protocolField)
			if register := data[unix.NFTA_LOOKUP_DREG]; register != nil && numberOf(register) == unix.NFT_REG_VERDICT {
				rule.verdict = verdictUnknown
			}
		case "reject":
			rule.verdict = verdictReject
		case "queue":
			rule.verdict = verdictUnknown
		case "match":
			rule.addMatch(nftables.StringOf(data[unix.NFTA_MATCH_NAME]), nftables.StringOf(data[unix.NFTA_MATCH_INFO]))
		case "target":
			rule.verdict = verdictOfTarget(nftables.StringOf(data[unix.NFTA_TARGET_NAME]))
		default:
			rule.addConditionIf(true)
		}
	}
	return e.classify(rule)
}

// addComparison adds the condition that a field has a value.
func (e Exception) addComparison(rule *ruleParts, f field, value []byte) {
	isLink := bytes.IndexByte(value, 0) >= 0 && nftables.StringOf(value) == e.Link // without the zero byte, the value is a prefix
	switch {
	case f == inputLinkField && isLink:
		rule.links = append(rule.links, fromLink)
	case f == outputLinkField && isLink:
		rule.links = append(rule.links, toLink)
	case f == familyField && slices.Equal(value, []byte{unix.NFPROTO_IPV4}):
		rule.onlyIPv4 = true
	case f == familyField:
		rule.hasProtocol = true
	case f == protocolField:
		rule.hasProtocol, rule.excludesTCP = true, !slices.Equal(value, []byte{unix.IPPROTO_TCP})
	default:
		rule.addConditionIf(true)
	}
}

// decodeImmediate adds the verdict of an expression that loads a constant.
func decodeImmediate(rule *ruleParts, data netns.Attributes) {
	if numberOf(data[unix.NFTA_IMMEDIATE_DREG]) != unix.NFT_REG_VERDICT {
		rule.addConditionIf(true)
		return
	}
	rule.verdict, rule.target = verdictOf(data[unix.NFTA_IMMEDIATE_DATA])
}

// verdictOf decodes a verdict, with the chain of a jump or a goto.
func verdictOf(data []byte) (v verdict, target string) {
	value := attributesOf(attributesOf(data)[unix.NFTA_DATA_VERDICT])
	v, known := kernelVerdicts[int32(numberOf(value[unix.NFTA_VERDICT_CODE]))] //nolint:gosec // the kernel sends a signed number
	if !known {
		v = verdictUnknown
	}
	return v, nftables.StringOf(value[unix.NFTA_VERDICT_CHAIN])
}

// commentOf returns the comment in the user data of a rule. That is a list of a type, a length and a value; type 0 is the comment.
func commentOf(data []byte) string {
	for len(data) >= 2 && len(data) >= 2+int(data[1]) {
		end := 2 + int(data[1])
		if data[0] == 0 {
			return nftables.StringOf(data[2:end])
		}
		data = data[end:]
	}
	return ""
}

// attributesOf returns the attributes in the value of an attribute. A missing value has none.
func attributesOf(value []byte) netns.Attributes {
	all, _ := netns.ParseAttributes(value) // the kernel sends whole attributes
	return all
}

// numberOf returns a number of 32 bits, or 0 for a missing value.
func numberOf(value []byte) uint32 {
	if len(value) != 4 {
		return 0
	}
	return binary.BigEndian.Uint32(value)
}
