package dns

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"slices"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
)

// format is the format of the state file. A server refuses all others.
const format = 1

// maxStateSize is the maximum size of a state file in bytes, enough for about 200,000 names,
// with which the server needs 140 MB. Write refuses a larger state, and the server keeps the
// names that it has.
const maxStateSize = 16 << 20

// State contains the names that a server answers for. Addresses of containers and names are
// IPv4.
type State struct {
	// Containers lists the networks of each container of this host, by each of its addresses.
	// The answers of the first network come first. A container that is missing here gets a
	// temporary failure for every name.
	Containers map[netip.Addr][]id.ID `json:"containers"`
	// Networks contains the networks by their ids. One that is missing has no names.
	Networks map[id.ID]Network `json:"networks"`
	// Nameservers contains the containers that have their own name servers, by each of their
	// addresses. All others use those of the host.
	Nameservers map[netip.Addr]Nameservers `json:"nameservers,omitempty"`
	// Stacks contains names of stacks, by the name of the stack. For the containers of a stack, a name that it has in
	// one of their networks hides the same name in Networks.
	Stacks map[string]Scope `json:"stacks,omitempty"`
	// StackHosts is the same for the host names in [Network.Hosts].
	StackHosts map[string]Scope `json:"stack_hosts,omitempty"`
	// Starting contains addresses of tasks that are not ready yet, by service. The containers of the service get them in
	// addition to the other addresses of a name.
	Starting map[id.ID]Scope `json:"starting,omitempty"`
	// Teams contains the team of each container that has one, by each of its addresses.
	Teams map[netip.Addr]id.ID `json:"teams,omitempty"`
}

// Scope contains names that only some containers find.
type Scope struct {
	// Containers lists each address of these containers.
	Containers []netip.Addr `json:"containers"`
	// Names contains the names by network.
	Names map[id.ID][]Name `json:"names"`
}

// Nameservers contains the name servers of a container for names that its networks do not have.
type Nameservers struct {
	// Addresses lists the servers, IPv4 or IPv6, in the order in which they are asked.
	Addresses []netip.Addr `json:"addresses"`
	// Namespace is the path of the container's network namespace. Queries leave from there, so
	// that they reach the same addresses as the container's other packets.
	Namespace string `json:"namespace"`
}

// Network contains the names of a network.
type Network struct {
	// Name is the name of the network. Each name in the network also resolves with it as a suffix: "db.back".
	Name string `json:"name,omitempty"`
	// Names lists the names. Several entries may have the same name: it resolves to the
	// addresses of all of them. A reverse lookup finds the first name with the address.
	Names []Name `json:"names,omitempty"`
	// Hosts lists the host names of tasks in the same way. A container finds one only if none of its networks has the name
	// in Names. A reverse lookup prefers the first of them that leads only to the address.
	Hosts []Name `json:"hosts,omitempty"`
	// Teams contains the names that the containers of other teams do not find in this network, in lower case, each with its team.
	Teams map[string]id.ID `json:"teams,omitempty"`
	// Internal means that containers in this network do not reach addresses outside of it. A
	// container that has only internal networks resolves no other names, because queries to
	// the outside can carry data.
	Internal bool `json:"internal,omitempty"`
	// IPv6 means that the containers also have the IPv6 addresses that belong to their IPv4 ones, see package
	// containerip. The names resolve to both.
	IPv6 bool `json:"ipv6,omitempty"`
}

// Name is a name with its addresses.
type Name struct {
	// Name is the name, for example "db" or "tasks.db". Case does not matter.
	Name string `json:"name"`
	// Addresses may be empty: then the name exists, and nobody can connect to it.
	Addresses []netip.Addr `json:"addresses,omitempty"`
}

// file is the content of a state file.
type file struct {
	Format int `json:"format"`
	State
}

// Write atomically replaces the state file name in dir. Only the owner can read it. The
// server reads it after SIGHUP.
func (s State) Write(dir *os.Root, name string) error {
	data, err := json.Marshal(file{format, s})
	if err != nil {
		return fmt.Errorf("write DNS names: %w", err)
	}
	if len(data) > maxStateSize {
		return fmt.Errorf("write DNS names: %d bytes, want at most %d", len(data), maxStateSize)
	}
	return durable.WriteFile(dir, name, data)
}

// readState reads a state file.
func readState(path string) (State, error) {
	f, err := os.Open(path)
	if err != nil {
		return State{}, fmt.Errorf("read DNS names: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxStateSize+1))
	if err == nil {
		var s State
		if s, err = parseState(data); err == nil {
			return s, nil
		}
	}
	return State{}, fmt.Errorf("read DNS names from %s: %w", path, err)
}

// parseState parses the content of a state file.
func parseState(data []byte) (State, error) {
	if len(data) > maxStateSize {
		return State{}, fmt.Errorf("more than %d bytes", maxStateSize)
	}
	var head struct{ Format int }
	if err := json.Unmarshal(data, &head); err != nil {
		return State{}, err
	}
	if head.Format != format {
		return State{}, fmt.Errorf("format %d is unknown, want %d: the file is from another version of ctl", head.Format, format)
	}
	var f file
	if err := json.Unmarshal(data, &f); err != nil {
		return State{}, err
	}
	return f.State, f.check()
}

// check returns an error if an address is not IPv4.
func (s State) check() error {
	for a := range s.Containers {
		if !a.Is4() {
			return fmt.Errorf("container %q: want an IPv4 address", a)
		}
	}
	var lists [][]Name
	for _, n := range s.Networks {
		lists = append(lists, n.Names, n.Hosts)
	}
	scopes := slices.AppendSeq(slices.Collect(maps.Values(s.Stacks)), maps.Values(s.StackHosts))
	for _, x := range slices.AppendSeq(scopes, maps.Values(s.Starting)) {
		lists = slices.AppendSeq(lists, maps.Values(x.Names))
	}
	for _, list := range lists {
		for _, name := range list {
			for _, a := range name.Addresses {
				if !a.Is4() {
					return fmt.Errorf("name %q, address %q: want an IPv4 address", name.Name, a)
				}
			}
		}
	}
	return nil
}
