package audit

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"
)

// A Hash is the SHA-256 of a record's line. Zero means that there is no such record.
type Hash [sha256.Size]byte

// HashOf returns the hash of a line without its newline.
func HashOf(line []byte) Hash { return sha256.Sum256(line) }

// String returns the hash in hexadecimal digits.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// MarshalText formats a hash like String.
func (h Hash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText parses the output of MarshalText.
func (h *Hash) UnmarshalText(text []byte) error {
	b, err := hex.DecodeString(string(text))
	if err != nil || len(b) != len(h) {
		return fmt.Errorf("hash %.80q: want %d hexadecimal digits", text, 2*len(h))
	}
	copy(h[:], b)
	return nil
}

// The results of a record.
const (
	// Done: the action succeeded and is part of the state.
	Done = "done"
	// Refused: a manager refused the action.
	Refused = "refused"
	// Requested: a manager sent the action to a node, where it may have failed. In records before
	// feature level 3, such an action is Done.
	Requested = "requested"
)

// The actions that the trail records itself. Actions of callers have the names of the API
// methods, for example "CreateService".
const (
	// Begin is the first record of a trail.
	Begin = "Begin"
	// History records that the cluster got a new history, by a forced new cluster or a
	// restored backup.
	History = "NewHistory"
	// Truncate records which of the oldest records were dropped.
	Truncate = "Truncate"
	// Checkpoint contains a signature of the CA over the record that it names.
	Checkpoint = "Checkpoint"
	// Overflow counts refused calls beyond the limit for single records.
	Overflow = "Overflow"
	// Rollback records that the swarm has rolled back a failed update of a service.
	Rollback = "RollBackService"
)

// Reserved reports whether only the trail itself may record the action did. It is also true
// for "". A caller must not use such a name.
func Reserved(did string) bool {
	return did == "" || did == Begin || did == History || did == Truncate || did == Checkpoint
}

// Swarm is the Who of work that the cluster does itself.
const Swarm = "swarm"

// A Record describes one action that was done, refused or requested. Its line omits zero fields. A
// reader ignores unknown fields.
type Record struct {
	// Seq counts from 1 without gaps. Prev is the hash of the previous record.
	Seq  uint64 `json:"seq"`
	Prev Hash   `json:"prev"`
	// Index is the index of the log entry with the record, At its log time.
	Index uint64    `json:"index"`
	At    time.Time `json:"at"`
	// Who is the caller: "user:alice", "user:uid:0" at a node's own socket, "node:<id>",
	// "anyone" without a certificate, or "swarm". It is "many" for Overflow.
	Who string `json:"who"`
	// User is the id of a user with a certificate, because another user can get the same
	// name later.
	User string `json:"user,omitempty"`
	// On is the node whose socket the caller used. From is the caller's host. Via is the
	// manager that forwarded the call to the leader and vouches for these fields. By is
	// the manager that reported the call, if the record does not come from a transaction.
	On   string `json:"on,omitempty"`
	From string `json:"from,omitempty"`
	Via  string `json:"via,omitempty"`
	By   string `json:"by,omitempty"`
	// Did is the API method or one of the constants above.
	Did string `json:"did"`
	// Objects are the objects that the action changed, or used if it changed none. More is the number of further ones.
	Objects []Object `json:"objects,omitempty"`
	More    int      `json:"more,omitempty"`
	// Request is the id of the request in hexadecimal digits. A retry has the same id.
	Request string `json:"request,omitempty"`
	// Result is Done, Refused or Requested. Code and Reason explain a refusal. Reason is also the cause of a Rollback.
	Result string `json:"result"`
	Code   string `json:"code,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Count is the number of equal events since First, if there is more than one.
	Count uint64    `json:"count,omitempty"`
	First time.Time `json:"first,omitzero"`

	// Cluster and HistoryID identify the trail. Only Begin and History have them.
	Cluster   string `json:"cluster,omitempty"`
	HistoryID string `json:"history,omitempty"`
	// The dropped records and the hash of the last of them. Only Truncate has these
	// fields.
	DroppedFrom uint64 `json:"dropped_from,omitempty"`
	DroppedTo   uint64 `json:"dropped_to,omitempty"`
	DroppedHash Hash   `json:"dropped_hash,omitzero"`
	// Seal is set only for Checkpoint.
	Seal *Seal `json:"seal,omitempty"`
}

// An Object is an object that an action changed or used.
type Object struct {
	// Kind is "service", "task", "network", "node", "member", "user", "token" or "cluster".
	Kind string `json:"kind"`
	ID   string `json:"id"`
	// Name is the name at that time. It may be empty.
	Name string `json:"name,omitempty"`
	// Became describes the change. It may be empty.
	Became string `json:"became,omitempty"`
	// Changes are the changed settings of a service, the most dangerous ones first, or the secrets that a removed node has received.
	// Records before feature level 7 have none.
	Changes []Change `json:"changes,omitempty"`
}

// Limits for text from callers, in bytes, and for the objects of a record.
const (
	maxText    = 256
	maxObjects = 16
)

// line encodes r. Replicas of all versions must encode a record equally: never change the
// order of the fields, and add new ones at the end.
func (r *Record) line() []byte {
	w := writer{buf: make([]byte, 0, 400)}
	w.number("seq", r.Seq)
	w.raw("prev", r.Prev.String())
	w.number("index", r.Index)
	w.timestamp("at", r.At)
	w.text("who", r.Who)
	w.optional("user", r.User)
	w.optional("on", r.On)
	w.optional("from", r.From)
	w.optional("via", r.Via)
	w.optional("by", r.By)
	w.text("did", r.Did)
	w.objects(r.Objects)
	w.count("more", uint64(max(0, r.More)+max(0, len(r.Objects)-maxObjects)))
	w.optional("request", r.Request)
	w.text("result", r.Result)
	w.optional("code", r.Code)
	w.optional("reason", r.Reason)
	w.count("count", r.Count)
	if !r.First.IsZero() {
		w.timestamp("first", r.First)
	}
	w.optional("cluster", r.Cluster)
	w.optional("history", r.HistoryID)
	w.count("dropped_from", r.DroppedFrom)
	w.count("dropped_to", r.DroppedTo)
	if r.DroppedHash != (Hash{}) {
		w.raw("dropped_hash", r.DroppedHash.String())
	}
	if r.Seal != nil {
		w.seal(r.Seal)
	}
	return append(w.buf, '}')
}

// Parse parses a line.
func Parse(line []byte) (Record, error) {
	var r Record
	if err := json.Unmarshal(line, &r); err != nil {
		return Record{}, fmt.Errorf("audit record: %w", err)
	}
	if r.Seq == 0 || r.Did == "" {
		return Record{}, fmt.Errorf("audit record: it has no sequence number or no action")
	}
	return r, nil
}

// Shorten shortens text to the limit of a record, without cutting a UTF-8 character.
func Shorten(text string) string {
	if len(text) <= maxText {
		return text
	}
	n := maxText
	for n > 0 && !utf8.RuneStart(text[n]) {
		n--
	}
	return text[:n] + "…"
}
