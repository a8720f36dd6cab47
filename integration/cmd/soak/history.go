package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// A line is one entry of a history. Exactly one field is set. Times are nanoseconds since
// the start of the history, by a monotonic clock.
type line struct {
	Op     *op            `json:"op,omitempty"`
	Ran    *containerRun  `json:"ran,omitempty"`
	Touch  *hostFault     `json:"touch,omitempty"`
	Failed *failedRequest `json:"failed,omitempty"`
	Trial  *trialRun      `json:"trial,omitempty"`
	Answer *explainAnswer `json:"answer,omitempty"`
	Alerts *firingAlerts  `json:"alerts,omitempty"`
	End    *end           `json:"end,omitempty"`
}

// An op is one operation of a client on a register, which is a label of a node.
type op struct {
	Client int    `json:"client"`
	Key    string `json:"key"` // node/label
	Write  bool   `json:"write,omitempty"`
	Value  string `json:"value"` // value written or read; "" is a missing label
	Call   int64  `json:"call"`
	Return int64  `json:"return"`
	// Unknown reports that the outcome of the write is unknown. The write may take effect
	// at any time after the call.
	Unknown bool `json:"unknown,omitempty"`
}

// A containerRun is one container as the machine's process list shows it: from the first scan that
// found the container to the last one, and the first scan without it.
type containerRun struct {
	Slot string `json:"slot"` // service.slot, or service.node for a global service
	Task string `json:"task"`
	Host string `json:"host"`
	From int64  `json:"from"`
	To   int64  `json:"to"`
	Gone int64  `json:"gone,omitempty"` // 0: the container still existed at the end of the history
}

// A hostFault is a fault on one host, from its start to its repair. The checks allow the host
// additional time to recover.
type hostFault struct {
	Host  string `json:"host"`
	Fault string `json:"fault"`
	Heard bool   `json:"heard,omitempty"` // the host must stay in contact with the managers
	From  int64  `json:"from"`
	To    int64  `json:"to"`
}

// A failedRequest is a request to a web service that got no answer.
type failedRequest struct {
	// Service is set if the client of a trial has sent the request. That client does not set Cause.
	Service string `json:"service,omitempty"`
	Host    string `json:"host"` // the host whose published port was used
	At      int64  `json:"at"`
	Error   string `json:"error"`
	Cause   string `json:"cause,omitempty"` // the last answer of "ctl explain"; "" is "no fault found"
}

// A trialRun is one trial, from the start of its fault until just before the repair.
type trialRun struct {
	Fault    string      `json:"fault"`
	From     int64       `json:"from"`
	To       int64       `json:"to"`
	Requests int64       `json:"requests"` // the number of requests that the client of the trial has sent
	Want     expectation `json:"want"`
}

// An explainAnswer is the output of "ctl explain" without arguments, or the error of that command.
type explainAnswer struct {
	Asked    int64  `json:"asked"`
	Answered int64  `json:"answered"`
	Text     string `json:"text"`
}

// firingAlerts lists the alerts that fire in Prometheus. Each is the name of the alert, followed by its sorted labels:
// "SkepNodeFaultCritical code=unreachable node=w1".
type firingAlerts struct {
	At     int64    `json:"at"`
	Alerts []string `json:"alerts"`
}

// An end closes a history. Later events are not recorded.
type end struct {
	At int64 `json:"at"`
}

// A recorder writes a history to a file. Its methods are safe for concurrent use.
type recorder struct {
	began time.Time

	mu   sync.Mutex // guards the fields below; held during writes to the file, which are buffered
	file *os.File
	out  *bufio.Writer
	err  error // the first error
	all  history
}

// A history contains all recorded entries.
type history struct {
	ops            []op
	containers     []containerRun
	hostFaults     []hostFault
	failedRequests []failedRequest
	trials         []trialRun
	answers        []explainAnswer
	alerts         []firingAlerts
	ended          int64
}

func record(path string) (*recorder, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	return &recorder{began: time.Now(), file: f, out: bufio.NewWriter(f)}, nil
}

// now returns the time since the start of the history.
func (r *recorder) now() int64 { return int64(time.Since(r.began)) }

func (r *recorder) put(l line) {
	data, err := json.Marshal(l)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all.add(l)
	if err == nil {
		_, err = r.out.Write(append(data, '\n'))
	}
	r.err = errors.Join(r.err, err)
}

// close completes the file and returns the history.
func (r *recorder) close() (history, error) {
	return r.all, errors.Join(r.err, r.out.Flush(), r.file.Close())
}

func (h *history) add(l line) {
	switch {
	case l.Op != nil:
		h.ops = append(h.ops, *l.Op)
	case l.Ran != nil:
		h.containers = append(h.containers, *l.Ran)
	case l.Touch != nil:
		h.hostFaults = append(h.hostFaults, *l.Touch)
	case l.Failed != nil:
		h.failedRequests = append(h.failedRequests, *l.Failed)
	case l.Trial != nil:
		h.trials = append(h.trials, *l.Trial)
	case l.Answer != nil:
		h.answers = append(h.answers, *l.Answer)
	case l.Alerts != nil:
		h.alerts = append(h.alerts, *l.Alerts)
	case l.End != nil:
		h.ended = l.End.At
	}
}

// countFaults returns how often each fault was made. A fault on several hosts counts once.
func (h history) countFaults() map[string]int {
	type injection struct {
		fault string
		from  int64
	}
	seen, counts := map[injection]bool{}, map[string]int{}
	for _, f := range h.hostFaults {
		if made := (injection{f.Fault, f.From}); !seen[made] {
			seen[made] = true
			counts[f.Fault]++
		}
	}
	return counts
}

// load reads a recorded history.
func load(in io.Reader) (history, error) {
	var h history
	for d := json.NewDecoder(in); ; {
		var l line
		if err := d.Decode(&l); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return h, fmt.Errorf("read a history: %w", err)
		}
		h.add(l)
	}
	if h.ended == 0 {
		return h, errors.New("read a history: the end is missing")
	}
	return h, nil
}
