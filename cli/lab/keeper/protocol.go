package keeper

import (
	"errors"
	"net/netip"

	"github.com/skep-project/skep/cli/iostreams"
)

// The verbs of requests. The arguments of each are names of hosts.
const (
	verbAdd   = "add"
	verbDown  = "down"
	VerbList  = "ls"
	VerbFind  = "find"  // like VerbList for one host, without its state in the swarm
	VerbEnter = "enter" // returns the command that enters one host
	VerbKill  = "kill"
	VerbStart = "start"
	VerbPause = "pause"
	// VerbResume undoes VerbPause.
	VerbResume = "resume"
)

// A Request is one line of JSON from a client.
type Request struct {
	Verb string   `json:"verb"`
	Args []string `json:"args,omitempty"`
	// Managers makes the added hosts a swarm with that many managers.
	Managers int `json:"managers,omitempty"`
}

// A Reply is the keeper's answer.
type Reply struct {
	// Text is the output for the user.
	Text  string      `json:"text,omitempty"`
	Hosts []HostState `json:"hosts,omitempty"`
	// Warnings describe what does not work in the lab.
	Warnings []string `json:"warnings,omitempty"`
	// Command and Environment are the results of [hosts.Host.EnterCommand].
	Command     []string `json:"command,omitempty"`
	Environment []string `json:"environment,omitempty"`
	Err         string   `json:"err,omitempty"`
	Hint        string   `json:"hint,omitempty"`
}

// A HostState describes a host.
type HostState struct {
	Name    string     `json:"name"`
	Address netip.Addr `json:"address"`
	Gateway netip.Addr `json:"gateway"`
	Power   string     `json:"power"`  // on, off or paused
	Daemon  string     `json:"daemon"` // runs or stopped; empty while the host is off
	Swarm   string     `json:"swarm"`  // as the daemon reports it
	// Log is the file with the output of its daemons.
	Log string `json:"log"`
}

// failed returns the reply for an error.
func failed(err error) Reply {
	r := Reply{Err: err.Error()}
	if e, ok := errors.AsType[*iostreams.Error](err); ok {
		r.Hint = e.Hint
	}
	return r
}

// err undoes failed.
func (r Reply) err() error {
	if r.Err == "" {
		return nil
	}
	return iostreams.WithHint(errors.New(r.Err), r.Hint)
}
