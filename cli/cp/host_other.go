//go:build !linux

package cp

import "github.com/skep-project/skep/internal/tarcopy"

// openHost returns the files of this machine.
func (t *transfer) openHost() (host, error) {
	return host{tarcopy.Portable{Warn: func(text string) { t.s.Warn(text) }}}, nil
}

type host struct{ tarcopy.Portable }

func (host) Close() error { return nil }
