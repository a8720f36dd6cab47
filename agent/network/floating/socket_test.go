package floating

import (
	"bytes"
	"net/netip"
	"slices"
	"testing"
)

var addresses = []netip.Addr{netip.MustParseAddr("10.99.0.100"), netip.MustParseAddr("fd99::100")}

func FuzzOnlyAPacketWithTheAddressHasASender(f *testing.F) {
	sender := []byte{2, 0, 0, 0, 0, 1}
	f.Add(slices.Concat(arpHeader, sender, addresses[0].AsSlice(), make([]byte, 10)))
	f.Add(slices.Concat([]byte{136, 0, 0, 0, 0x60, 0, 0, 0}, addresses[1].AsSlice(), []byte{2, 1}, sender))
	f.Fuzz(func(t *testing.T, b []byte) {
		for i, got := range [][]byte{arpSender(b, addresses[0]), ndpSender(b, addresses[1])} {
			if got != nil && (len(got) != len(sender) || !bytes.Contains(b, addresses[i].AsSlice())) {
				t.Errorf("%x has %s according to %x", got, addresses[i], b)
			}
		}
	})
}
