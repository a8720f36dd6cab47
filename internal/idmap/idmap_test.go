package idmap

import "testing"

func TestIDsAreTranslatedInBothDirections(t *testing.T) {
	t.Parallel()
	m := Map{{Container: 0, Host: 200_000, Size: 65_536}, {Container: 1_234_567, Host: 265_536, Size: 1}}
	for container, host := range map[uint32]uint32{0: 200_000, 65_535: 265_535, 1_234_567: 265_536} {
		if got, ok := m.ToHost(container); got != host || !ok || m.ToContainer(host) != container {
			t.Errorf("id %d: got %d, %v on the host and %d back; want %d", container, got, ok, m.ToContainer(host), host)
		}
	}
	for _, container := range []uint32{65_536, 1_234_566, 1_234_568} {
		if got, ok := m.ToHost(container); ok || got != Nobody {
			t.Errorf("id %d: got %d, %v; want no mapping", container, got, ok)
		}
	}
	for _, host := range []uint32{0, 199_999, 265_537} {
		if got := m.ToContainer(host); got != Nobody {
			t.Errorf("id %d of the host: got %d, want nobody", host, got)
		}
	}
}

func TestTheEmptyMapChangesNoID(t *testing.T) {
	t.Parallel()
	var m Map
	if host, ok := m.ToHost(70_000); host != 70_000 || !ok || m.ToContainer(5) != 5 || m.Root() != 0 {
		t.Errorf("got %d, %v, %d and the root %d; want 70000, true, 5 and 0", host, ok, m.ToContainer(5), m.Root())
	}
}
