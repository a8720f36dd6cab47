package tunnel

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// maxFirstHandshakes is how often the tunnel process repeats the first handshake with a host itself.
// Then WireGuard repeats it, every 5 s.
const maxFirstHandshakes = 4

// firstHandshakeWait returns the time until the next repetition, about a second. It is random: two hosts
// whose requests cross each other refuse both, and would do so again and again.
func firstHandshakeWait() time.Duration {
	return 500*time.Millisecond + rand.N(time.Second)
}

// expectHandshakes makes [tunnelDevice.repeatFirst] repeat the first handshake with the keys that next uses
// and the current configuration does not: those of new hosts, and the next key of a host that has changed to it. Packets
// are lost until there is a session.
func (t *tunnelDevice) expectHandshakes(next map[string]string) {
	have := sectionsOf(t.current)
	for line, section := range next {
		if endpointOf(have[line]) != "" || endpointOf(section) == "" {
			continue
		}
		key, err := hex.DecodeString(strings.TrimSpace(strings.TrimPrefix(line, peerField+"=")))
		if err == nil && len(key) == wgtypes.KeyLen {
			t.first[wgtypes.Key(key)] = 0
		}
	}
}

// repeatFirst starts another handshake with the new hosts that have not answered. WireGuard sends no request
// within 5 s after another one, except to a host that is new to it.
func (t *tunnelDevice) repeatFirst() error {
	if len(t.first) == 0 {
		return nil
	}
	var status bytes.Buffer
	if err := t.writeStatus(&status); err != nil {
		return err
	}
	handshakes, _, err := parseStatus(&status)
	if err != nil {
		return err
	}
	var silent []wgtypes.Key
	for key, repeated := range t.first {
		if at, has := handshakes[key]; !has || !at.IsZero() || repeated == maxFirstHandshakes {
			delete(t.first, key)
			continue
		}
		t.first[key]++
		silent = append(silent, key)
	}
	return t.restartPeers(silent)
}
