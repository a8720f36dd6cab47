package firewalld

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/netns"
)

// The name of firewalld on the bus, which also begins the names of its interfaces, and its objects. See firewalld.dbus(5).
const (
	busName                     = "org.fedoraproject.FirewallD1"
	runtimePath dbus.ObjectPath = "/org/fedoraproject/FirewallD1"
	configPath  dbus.ObjectPath = runtimePath + "/config"
)

const getProperty = "org.freedesktop.DBus.Properties.Get"

// callTimeout limits the wait for one answer. firewalld does not answer while it starts or reloads, which takes a few seconds.
// After the timeout, all further calls on the connection fail at once.
const callTimeout = 15 * time.Second

var errNotRunning = errors.New("the host has rules of firewalld, but firewalld does not answer on the system bus")

// A bus is a connection to firewalld.
type bus struct {
	conn *dbus.Conn
	// rules is what the kernel had when the connection began.
	rules foreign.Firewalld
}

// withFirewalld calls use if the namespace of the calling thread has rules of firewalld. So a host without firewalld never
// connects to the bus.
func withFirewalld(ctx context.Context, use func(*bus) error) error {
	rules, err := foreign.ReadFirewalld(ctx)
	if err != nil || !rules.HasTable && !rules.HasIptablesChains {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop() // closes the connection
	b := &bus{rules: rules}
	connecting := time.AfterFunc(callTimeout, stop)
	err = b.connect(ctx)
	connecting.Stop()
	if err != nil && !rules.HasTable {
		return nil // another program has restored saved chains, and they are an ordinary firewall now
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNotRunning, err)
	}
	return use(b)
}

// connect fails unless firewalld runs in the namespace of the calling thread. The bus is the same for all namespaces.
func (b *bus) connect(ctx context.Context) (err error) {
	if b.conn, err = dbus.ConnectSystemBus(dbus.WithContext(ctx)); err != nil {
		return err
	}
	var pid uint32
	if err := b.conn.BusObject().CallWithContext(ctx, "org.freedesktop.DBus.GetConnectionUnixProcessID", 0, busName).Store(&pid); err != nil {
		return err
	}
	own, ownErr := os.Stat(netns.Current)
	other, otherErr := os.Stat(fmt.Sprintf("/proc/%d/ns/net", pid))
	if ownErr == nil && otherErr == nil && !os.SameFile(own, other) { // a process of another PID namespace cannot be compared
		return errors.New("it runs in another network namespace")
	}
	return nil
}

// call calls a method, whose name is relative to busName. It stores the answer in result, unless that is nil.
func (b *bus) call(ctx context.Context, object dbus.ObjectPath, method string, result any, arguments ...any) error {
	return b.callAny(ctx, object, busName+"."+method, result, arguments...)
}

// readOption returns an option of firewalld.conf.
func (b *bus) readOption(ctx context.Context, name string) (value string, err error) {
	err = b.callAny(ctx, configPath, getProperty, &value, busName+".config", name)
	return value, err
}

// callAny is like call, but takes the full name of the method.
func (b *bus) callAny(ctx context.Context, object dbus.ObjectPath, method string, result any, arguments ...any) error {
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	answer := b.conn.Object(busName, object).CallWithContext(ctx, method, dbus.FlagNoAutoStart, arguments...)
	err := answer.Err
	if err == nil && result != nil {
		err = answer.Store(result)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.Join(err, b.conn.Close())
	}
	if err != nil {
		return fmt.Errorf("firewalld: %s%q: %w", strings.TrimPrefix(method, busName+"."), arguments, err)
	}
	return nil
}

// settings are those of a zone or a policy. firewalld leaves out the empty ones.
type settings = map[string]dbus.Variant

// readSettings calls a method that returns settings, and stores each of them in the field with its name.
func (b *bus) readSettings(ctx context.Context, object dbus.ObjectPath, method string, fields map[string]any, arguments ...any) error {
	var all settings
	if err := b.call(ctx, object, method, &all, arguments...); err != nil {
		return err
	}
	for name, field := range fields {
		if value, has := all[name]; has {
			if err := value.Store(field); err != nil {
				return fmt.Errorf("firewalld: %s%q: setting %s: %w", method, arguments, name, err)
			}
		}
	}
	return nil
}
