package dispatch

import (
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/dispatch/encoded"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An objectKey identifies an object to which tasks refer, as dispatchv1.ObjectRef does.
type objectKey struct {
	kind   dispatchv1.ObjectKind
	id     id.ID
	number uint64
}

func (k objectKey) ref() *dispatchv1.ObjectRef {
	return &dispatchv1.ObjectRef{Kind: k.kind, Id: k.id.Bytes(), Number: k.number}
}

// A sentObject is an object that a session's agent has.
type sentObject struct {
	tasks int // the number of tasks that refer to it
	// auth are the credentials that a template was sent with.
	auth *modelv1.RegistryAuth
	// due is true if the next message contains the object.
	due bool
}

// objects counts the references of a node's tasks to objects. A session sends an object
// with the first task that refers to it, and drops it after the last.
type objects struct {
	sent map[objectKey]*sentObject
	due  []objectKey // in the order of their first task
	idle []objectKey // objects that have lost a reference since the last message
}

func newObjects() objects { return objects{sent: make(map[objectKey]*sentObject)} }

// refer adds a task's reference to an object.
func (o *objects) refer(k objectKey) {
	if o.sent[k] == nil {
		o.sent[k] = &sentObject{}
		o.send(k)
	}
	o.sent[k].tasks++
}

// send adds an object to the next message.
func (o *objects) send(k objectKey) {
	if s := o.sent[k]; !s.due {
		s.due = true
		o.due = append(o.due, k)
	}
}

// release removes a task's references.
func (o *objects) release(keys []objectKey) {
	for _, k := range keys {
		if o.sent[k].tasks--; o.sent[k].tasks == 0 {
			o.idle = append(o.idle, k)
		}
	}
}

// takeDue returns the objects for the next message.
func (o *objects) takeDue() []objectKey {
	due := o.due
	o.due = nil
	for _, k := range due {
		o.sent[k].due = false
	}
	return due
}

// takeIdle removes and returns the objects without references.
func (o *objects) takeIdle() (dropped []objectKey) {
	for _, k := range o.idle {
		if s := o.sent[k]; s != nil && s.tasks == 0 {
			delete(o.sent, k)
			dropped = append(dropped, k)
		}
	}
	o.idle = nil
	return dropped
}

const (
	// encodedAge is how long encoded templates are kept. After a change of a service, all
	// its sessions send the template within a few seconds.
	encodedAge = 10 * time.Second
	// encodedBytes limits the cache. When it is full, it is emptied.
	encodedBytes = 32 << 20
)

// templates caches encoded templates, because many sessions send the same one at about
// the same time. The zero value is ready to use.
type templates struct {
	mu      sync.Mutex // guards the fields below; held while a template is encoded
	encoded map[encodedKey]encodedTemplate
	bytes   int
}

// An encodedKey distinguishes a template with credentials from the same one without.
type encodedKey struct {
	objectKey
	auth bool
}

// An encodedTemplate is a message and the objects from which it was encoded. The store
// replaces these objects when they change.
type encodedTemplate struct {
	template *modelv1.TaskTemplate
	name     string
	labels   map[string]string
	auth     *modelv1.RegistryAuth
	message  *dispatchv1.Template
}

// get returns the encoded template as a message that contains only unknown fields.
// Sessions share the message, so the caller must not change it.
func (t *templates) get(k objectKey, svc *modelv1.Service, rev *modelv1.Revision, auth *modelv1.RegistryAuth) *dispatchv1.Template {
	name, labels := svc.GetSpec().GetName(), svc.GetSpec().GetLabels()
	key := encodedKey{k, auth != nil}
	t.mu.Lock()
	defer t.mu.Unlock()
	if e, ok := t.encoded[key]; ok && e.template == rev.GetTemplate() && e.name == name && maps.Equal(e.labels, labels) && proto.Equal(e.auth, auth) {
		return e.message
	}
	message := encoded.Message(&dispatchv1.Template{
		Service: k.id.Bytes(), Revision: k.number, Template: rev.GetTemplate(),
		ServiceName: name, ServiceLabels: labels, RegistryAuth: auth, Exclusive: svc.GetSpec().GetExclusive(), OneOff: svc.GetOneOff(),
	})
	size := len(message.ProtoReflect().GetUnknown())
	if t.bytes += size; t.encoded == nil || t.bytes > encodedBytes {
		if t.encoded == nil {
			time.AfterFunc(encodedAge, t.clear)
		}
		t.encoded, t.bytes = make(map[encodedKey]encodedTemplate), size
	}
	t.encoded[key] = encodedTemplate{rev.GetTemplate(), name, labels, auth, message}
	return message
}

func (t *templates) clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.encoded, t.bytes = nil, 0
}

// withSourceLabels gives a one-off job the labels of its source, which agents need only for the placeholders in secrets and configs.
// It returns any other service unchanged.
func withSourceLabels(snap *store.Snapshot, svc *modelv1.Service) *modelv1.Service {
	if svc.GetOneOff() == nil {
		return svc
	}
	source, _ := id.FromBytes(svc.GetOneOff().GetSource()) // the leader has written it
	svc = proto.CloneOf(svc)
	svc.Spec.Labels = snap.Service(source).GetSpec().GetLabels()
	return svc
}
