// Package idmap translates between the user and group ids of a container and those of its host.
//
// Package agent/userns chooses the ids and creates the namespaces.
//
// Invariant: users and groups have the same map.
package idmap

// Nobody is the id that the kernel shows for an owner without a mapping.
const Nobody = 65534

// An Extent maps Size consecutive ids. It is a line of /proc/PID/uid_map.
type Extent struct {
	Container uint32 `json:"container"`
	Host      uint32 `json:"host"`
	Size      uint32 `json:"size"`
}

// A Map has the ids of one container. The empty map is that of a container with the users of its host: it changes no id.
type Map []Extent

// ToHost returns the host's id for an id of the container. ok is false if the container does not have the id.
func (m Map) ToHost(container uint32) (host uint32, ok bool) {
	for _, e := range m {
		if offset := container - e.Container; container >= e.Container && offset < e.Size {
			return e.Host + offset, true
		}
	}
	if len(m) > 0 {
		return Nobody, false
	}
	return container, true
}

// ToContainer returns the id that the container sees for an id of the host.
func (m Map) ToContainer(host uint32) uint32 {
	for _, e := range m {
		if offset := host - e.Host; host >= e.Host && offset < e.Size {
			return e.Container + offset
		}
	}
	if len(m) > 0 {
		return Nobody
	}
	return host
}

// Root returns the host's id for the root of the container.
func (m Map) Root() uint32 {
	host, _ := m.ToHost(0)
	return host
}
