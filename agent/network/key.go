package network

import (
	"fmt"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/wait"
)

// NewKey returns a new private key for the packets between hosts.
func NewKey() (sealed.Secret, error) {
	key, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return sealed.Secret{}, fmt.Errorf("create WireGuard key: %w", err)
	}
	return sealed.NewSecret(key[:]), nil
}

// PublicKey returns the public key that belongs to a private key, and nil for the zero key.
func PublicKey(private sealed.Secret) []byte {
	key, err := wgtypes.NewKey(private.Reveal())
	if err != nil {
		return nil
	}
	public := key.PublicKey()
	return public[:]
}

// SetKey replaces the private key of [Config]. Connections continue if the other hosts have the new
// public key: they still send with the former key until the handshake with the new one, and WireGuard
// accepts their packets. Run calls onUsed, which must not block, when the key is in use. SetKey never
// blocks.
func (m *Manager) SetKey(key sealed.Secret, onUsed func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.key, m.onKeyUsed = key, onUsed
	wait.Notify(m.wake)
}

func (m *Manager) newestKey() sealed.Secret {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.key
}

// keyUsed records that the kernel uses key, and calls the function that SetKey has received with it.
func (m *Manager) keyUsed(key sealed.Secret) {
	m.mu.Lock()
	onUsed := m.onKeyUsed
	if !m.key.Equal(key) {
		onUsed = nil // there is a newer key
	} else {
		m.onKeyUsed = nil
	}
	m.mu.Unlock()
	if onUsed != nil {
		onUsed()
	}
}
