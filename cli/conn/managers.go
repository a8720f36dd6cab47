package conn

import (
	"errors"
	"slices"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A Manager is one of the hosts of a Client.
type Manager struct {
	// Host is its address, as in --host.
	Host string
	// API calls this host and no other. It is safe for concurrent use.
	API controlv1.ControlClient
	// InTeams is as in Conn.InTeams.
	InTeams bool
}

// Managers returns each host that the flags, the environment and the context select now. It is for callers that ask
// several managers at the same time: the calls of cl try them in turn, and wait for each one without power.
func (cl *Client) Managers() ([]Manager, error) {
	c, err := cl.connect()
	if err != nil {
		return nil, withRPCHint(err)
	}
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if cl.pinned == nil {
		cl.pinned = map[string]*Client{}
	}
	var all []Manager
	for _, h := range c.hosts {
		host := h.String()
		if cl.pinned[host] == nil {
			cl.pinned[host] = &Client{connect: func() (*Conn, error) { return cl.connectTo(host) }}
		}
		all = append(all, Manager{Host: host, API: controlv1.NewControlClient(cl.pinned[host]), InTeams: c.InTeams()})
	}
	return all, nil
}

// connectTo returns a connection that uses only the given host.
func (cl *Client) connectTo(host string) (*Conn, error) {
	c, err := cl.connect()
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(c.hosts, func(h Host) bool { return h.String() == host })
	if at < 0 {
		return nil, &unreachableError{path: host, why: "it is no longer a manager"}
	}
	c.hosts, c.pinned, c.remote.Discover = c.hosts[at:at+1], true, false
	return c, nil
}

// Unreachable returns why a Manager has not accepted a connection, such as "connection refused". ok is false for
// other errors.
func Unreachable(err error) (why string, ok bool) {
	e, ok := errors.AsType[*unreachableError](err)
	if !ok {
		return "", false
	}
	return e.why, true
}
