// Package tunnel encrypts the packets between hosts in a process, for a kernel without WireGuard.
//
// The process calls [Run]. The daemon holds the [Link] open, so that packets wait while no process runs, and reads the
// handshakes of the process with [ReadStatus].
//
// Package router creates the link and writes the file with the peers. The daemon starts and supervises the process.
//
// Invariants:
//   - The packets on the wire are those of the kernel's VXLAN link above its WireGuard link, so both kinds of hosts work together.
//   - A received frame reaches the router only with the hardware address of the node that has sent it.
package tunnel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/internal/sealed"
)

// silenceCheck is how often the process looks for hosts that have stopped repeating handshakes.
const silenceCheck = 30 * time.Second

// Config configures Run. All fields except Link are required.
type Config struct {
	// Link is the link from [Link.Open] of the daemon. Run closes it. If it is nil, Run opens
	// the link.
	Link *os.File
	// Namespace is the path of the router's network namespace.
	Namespace string
	// File is the path of the file in WireGuard's configuration text. The daemon writes it.
	File string
	// Log receives the log records.
	Log *slog.Logger
}

// Run encrypts the packets between hosts in this process, for a kernel without WireGuard. It
// reads them from the router's VXLAN link, and exchanges them with other hosts in the network
// namespace of the process. It reads the file again for each value from reload. Run returns
// when ctx ends, or with an error when the link is deleted.
func Run(ctx context.Context, c Config, reload <-chan os.Signal, ready func()) error {
	defer keepLimitingMemory()()
	t := &tunnelDevice{file: c.File, first: map[wgtypes.Key]int{}, hasRoute: hasRoute}
	var err error
	if c.Link == nil {
		c.Link, err = attachTAP(c.Namespace)
	}
	if err == nil {
		t.link, err = openTAP(c.Namespace, c.Link)
	}
	if err != nil {
		return fmt.Errorf("start tunnel: %w", err)
	}
	t.Device = device.NewDevice(t.link, newBind(), wireguardLog(c.Log))
	defer t.Close()
	if err := errors.Join(t.load(), t.Up()); err != nil {
		return fmt.Errorf("start tunnel: %w", err)
	}
	t.link.start()
	defer t.serveStatus(ctx, c.Log)()
	ready()
	return t.run(ctx, c.Log, reload)
}

// run keeps the connections to other hosts until ctx ends or the link is deleted. It reads the file for
// each value from reload.
func (t *tunnelDevice) run(ctx context.Context, log *slog.Logger, reload <-chan os.Signal) error {
	check := time.NewTicker(silenceCheck)
	defer check.Stop()
	var first <-chan time.Time // nil while no first handshake is open, so that an idle process sleeps
	for {
		if first == nil && len(t.first) > 0 {
			first = time.After(firstHandshakeWait())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.Wait():
			return fmt.Errorf("tunnel: link %s is gone", overlay.VXLANLink)
		case <-first:
			first = nil
			if err := t.repeatFirst(); err != nil {
				log.WarnContext(ctx, "starting handshakes with new hosts failed, will retry", slog.Any("err", err))
			}
		case now := <-check.C:
			if err := t.restartSilent(now); err != nil {
				log.WarnContext(ctx, "starting handshakes with silent hosts failed, will retry", slog.Any("err", err))
			}
		case <-reload:
			t.link.updateMTU()
			next, err := t.read()
			if err != nil {
				log.ErrorContext(ctx, "reading the hosts for the tunnel failed, keeping the current ones", slog.Any("err", err))
				continue
			}
			if err := t.configure(next); err != nil {
				return err // the device has only some of the changes, so the next process starts with all of them
			}
		}
	}
}

// A tunnelDevice is a WireGuard device in this process.
type tunnelDevice struct {
	*device.Device
	link     *tapLink
	file     string
	current  sealed.Secret // the configuration of the device
	silences overlay.Silences
	// first contains the hosts without a handshake, with the number of its repetitions, see repeatFirst.
	first    map[wgtypes.Key]int
	hasRoute func(endpoint string) bool
}

// load reads the file and configures the device.
func (t *tunnelDevice) load() error {
	next, err := t.read()
	if err != nil {
		return err
	}
	return t.configure(next)
}

func (t *tunnelDevice) read() (sealed.Secret, error) {
	text, err := os.ReadFile(t.file)
	if err != nil {
		return sealed.Secret{}, fmt.Errorf("read tunnel configuration: %w", err)
	}
	return sealed.NewSecret(text), nil
}

// configure changes the device by the differences, so connections to hosts that stay continue.
func (t *tunnelDevice) configure(next sealed.Secret) error {
	if err := t.IpcSet(configChanges(t.current, next)); err != nil {
		return fmt.Errorf("configure tunnel: %w", err)
	}
	if have, want := sectionsOf(t.current)[""], sectionsOf(next); have != "" && have != want[""] {
		if err := t.IpcSet(handshakeCommands(want)); err != nil {
			return fmt.Errorf("start handshakes: %w", err)
		}
	}
	t.expectHandshakes(sectionsOf(next))
	t.current = next
	return nil
}

// handshakeCommands returns the commands that start a handshake with each host. Without them, a host
// with a new private key would get no packets until it sends one.
func handshakeCommands(sections map[string]string) string {
	var b strings.Builder
	for key, section := range sections {
		if key != "" && strings.Contains(section, "\nendpoint=") {
			fmt.Fprintf(&b, "%supdate_only=true\npersistent_keepalive_interval=0\npersistent_keepalive_interval=%.0f\n", key, overlay.Keepalive.Seconds())
		}
	}
	return b.String()
}

// configChanges returns the commands that turn the configuration old into next.
func configChanges(old, next sealed.Secret) string {
	have, want := sectionsOf(old), sectionsOf(next)
	changed, removed := diff.Maps(want, have)
	var b strings.Builder
	// The settings of the device come first. WireGuard opens its socket again for each line with a port, and would lose the
	// handshake that a new private key has just begun.
	for line := range strings.Lines(changed[""]) {
		if !strings.HasPrefix(line, "listen_port=") || !strings.Contains(have[""], line) {
			b.WriteString(line)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(removed)) {
		if key != "" {
			fmt.Fprintf(&b, "%sremove=true\n", key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(changed)) {
		if key != "" {
			b.WriteString(changed[key])
		}
	}
	return b.String()
}

// sectionsOf divides a configuration into the sections of the peers. The key is the first line
// of a section. The settings of the device have the key "".
func sectionsOf(text sealed.Secret) map[string]string {
	sections := map[string]string{}
	key := ""
	for line := range strings.Lines(string(text.Reveal())) {
		if strings.HasPrefix(line, "public_key=") {
			key = line
		}
		sections[key] += line
	}
	return sections
}

// wireguardLog passes the errors of WireGuard to log. Its other messages are for debugging.
func wireguardLog(log *slog.Logger) *device.Logger {
	return &device.Logger{
		Verbosef: func(format string, args ...any) {
			log.Debug("the tunnel reports", slog.String("event", fmt.Sprintf(format, args...)))
		},
		Errorf: func(format string, args ...any) {
			log.Warn("the tunnel reports an error", slog.String("err", fmt.Sprintf(format, args...)))
		},
	}
}
