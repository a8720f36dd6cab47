package volume

import (
	"fmt"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
)

// maxPinned limits the pinned volumes of this host, because its description lists them. A task that
// would create another one is rejected.
const maxPinned = 1000

// checkPin returns an error unless the data of a volume belongs to the pin. A volume without an id
// becomes the pinned one, if no task expects other data. So does one that has lost its data.
func (m *Manager) checkPin(name string, r *record, pin exec.Pin) error {
	switch {
	case r.ID == pin.ID.String():
		return m.checkData(name, *r)
	case r.ID == "" && pin.Used:
		return m.missing(name, m.path(name)+" is another volume")
	case pin.Used || !m.acceptsPin(name, *r):
		return taskstate.Reject(fmt.Errorf("this node has the data of an earlier volume %s", name))
	}
	return m.pin(name, r, pin.ID)
}

// acceptsPin reports whether a volume can get the id of a new pin. If it had one and has lost its data, an operator has
// given up that data by ending the pin.
func (m *Manager) acceptsPin(name string, r record) bool {
	fault, _ := m.dataFault(name, r) // data that cannot be read may exist
	return r.ID == "" || fault != ""
}

// missing returns the error for a volume without its data. The managers then get a new list of the pinned
// volumes, so that the next task waits until the data is back.
func (m *Manager) missing(name, fault string) error {
	wait.Notify(m.changed)
	return taskstate.Reject(fmt.Errorf("its data is missing on this node: %s; mount its disk or put the files back, or give up the data: ctl volume unpin %s", fault, name))
}

// pin writes the id of a pinned volume beside its data. It creates the volume if it does not exist. The origin of earlier data
// does not apply to the new id.
func (m *Manager) pin(name string, r *record, x id.ID) error {
	if err := m.checkPinned(); err != nil {
		return err
	}
	r.ID, r.Origin, r.dataState = x.String(), origin{}, dataState{}
	r.keepForGood()
	defer wait.Notify(m.changed)
	if err := m.create(name, *r); err != nil {
		return err
	}
	defer m.resetGeneration(name, *r)
	return m.raiseGeneration(name, *r, 0)
}

// checkPinned returns an error if this node cannot have another pinned volume.
func (m *Manager) checkPinned() error {
	pinned, err := m.Pinned()
	if err == nil && len(pinned) >= maxPinned {
		err = taskstate.Reject(fmt.Errorf("this node has %d pinned volumes, which is the limit", maxPinned))
	}
	return err
}

// Pinned returns the ids of the pinned volumes on this host, by name. It leaves out those that were
// refused because their data is missing, until it is back.
func (m *Manager) Pinned() (map[string]id.ID, error) {
	names, err := m.names()
	if err != nil {
		return nil, err
	}
	out := make(map[string]id.ID)
	for _, name := range names {
		r, err := m.read(name)
		if err != nil {
			continue // the volume is being deleted, or its record is damaged; tasks get the error
		}
		if x, err := id.Parse(r.ID); err == nil && !m.staysLost(name, r) {
			out[name] = x
		}
	}
	return out, nil
}

// Changed returns a channel that receives a value after a change of Pinned.
func (m *Manager) Changed() <-chan struct{} { return m.changed }
