package tunnel

import (
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/overlay"
)

func TestParseStatusReadsHandshakesAndTraffic(t *testing.T) {
	t.Parallel()
	a, b := wgtypes.Key{1}, wgtypes.Key{2}
	text := fmt.Sprintf("public_key=%s\nlast_handshake_time_sec=1700000000\ntx_bytes=7\nrx_bytes=5\npublic_key=%s\nlast_handshake_time_sec=0\n", hex.EncodeToString(a[:]), hex.EncodeToString(b[:]))
	handshakes, traffic, err := parseStatus(strings.NewReader(text))
	if err != nil || len(handshakes) != 2 || !handshakes[a].Equal(time.Unix(1700000000, 0)) || !handshakes[b].IsZero() {
		t.Errorf("handshakes %v, %v", handshakes, err)
	}
	if traffic[a] != (overlay.Traffic{Received: 5, Sent: 7}) || traffic[b] != (overlay.Traffic{}) {
		t.Errorf("traffic %v", traffic)
	}
	if _, _, err := parseStatus(strings.NewReader("rx_bytes=-1\n")); err == nil {
		t.Error("accepted a negative number of bytes")
	}
}
