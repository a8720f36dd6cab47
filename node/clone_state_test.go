package node

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/clusterspec"
)

const formerAddress, presentAddress = "10.0.0.1:2377", "10.0.0.2:2377"

func TestOnlyAMissingFileMeansNoSuspicion(t *testing.T) {
	t.Parallel()
	unreadable := cloneSuspicion{Address: presentAddress, Unreadable: true}
	for name, tt := range map[string]struct {
		data string
		err  error
		want cloneSuspicion
	}{
		"no file":      {err: fs.ErrNotExist},
		"a whole file": {data: `{"address":"` + formerAddress + `"}`, want: cloneSuspicion{Address: formerAddress}},
		"a disk error": {err: errors.New("input/output error"), want: unreadable},
		"half a file":  {data: `{"address":"10.`, want: unreadable},
		"no address":   {data: `{}`, want: unreadable},
	} {
		got, err := parseSuspicion([]byte(tt.data), tt.err, presentAddress)
		if !reflect.DeepEqual(got, tt.want) || (err != nil) != tt.want.Unreadable {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, tt.want)
		}
	}
}

func TestEachEventChangesTheSuspicionAndNamesTheActions(t *testing.T) {
	t.Parallel()
	now, boot, network := time.Now(), []byte("boot"), &networkCopy{index: 7}
	var none cloneSuspicion
	suspected := cloneSuspicion{Address: formerAddress}
	waiting := cloneSuspicion{Address: formerAddress, withheld: network}
	unreadable := cloneSuspicion{Address: presentAddress, Unreadable: true}
	refusedOnDisk := cloneSuspicion{Address: formerAddress, Refusal: "clone", RefusedBoot: boot}
	refused := cloneSuspicion{Address: formerAddress, Refusal: "clone", RefusedBoot: boot, refusedNow: true}
	looking := cloneSuspicion{Address: formerAddress, selfAcceptedAt: now}
	proven := cloneSuspicion{Address: formerAddress, originalAnswers: true}
	refusal := sessionRefused{reason: "clone", advertise: formerAddress, boot: boot}
	save := cloneActions{save: true}
	for name, tt := range map[string]struct {
		before cloneSuspicion
		event  cloneEvent
		after  cloneSuspicion
		do     cloneActions
	}{
		"a usual start":                       {none, membershipStarted{advertise: formerAddress}, none, cloneActions{}},
		"a start without the address":         {none, membershipStarted{advertise: formerAddress, lostAdvertised: true}, suspected, save},
		"a second start without the address":  {suspected, membershipStarted{advertise: presentAddress, lacksSuspected: true}, suspected, cloneActions{}},
		"a start with the address again":      {suspected, membershipStarted{advertise: formerAddress}, none, save},
		"a start in the refused boot":         {refusedOnDisk, membershipStarted{boot: boot}, refused, cloneActions{}},
		"a start in another boot":             {refusedOnDisk, membershipStarted{boot: []byte("next")}, refusedOnDisk, cloneActions{}},
		"a start with an unreadable file":     {unreadable, membershipStarted{advertise: presentAddress}, unreadable, cloneActions{}},
		"the same without the address":        {unreadable, membershipStarted{advertise: presentAddress, lostAdvertised: true}, unreadable, save},
		"the journal without a suspicion":     {none, journalRead{network: network}, none, cloneActions{restore: network}},
		"the journal after a boot":            {suspected, journalRead{network: network}, waiting, cloneActions{}},
		"the journal beside a router":         {suspected, journalRead{network: network, hasRouter: true}, suspected, cloneActions{restore: network}},
		"a late address":                      {waiting, addressReturned{formerAddress}, none, cloneActions{save: true, restore: network}},
		"another address":                     {waiting, addressReturned{presentAddress}, waiting, cloneActions{}},
		"the address after a refusal":         {refused, addressReturned{formerAddress}, refused, cloneActions{}},
		"the address with an unreadable file": {unreadable, addressReturned{presentAddress}, unreadable, cloneActions{}},
		"accepted by others":                  {unreadable, sessionAccepted{}, none, save},
		"accepted by itself":                  {refused, sessionAccepted{at: now, alone: true, hasAddress: true}, looking, save},
		"accepted by itself again":            {looking, sessionAccepted{at: now.Add(time.Minute), alone: true, hasAddress: true}, looking, cloneActions{}},
		"accepted without an address":         {suspected, sessionAccepted{at: now, alone: true}, suspected, cloneActions{}},
		"accepted beside the original":        {proven, sessionAccepted{at: now, alone: true, hasAddress: true}, proven, cloneActions{}},
		"refused":                             {none, refusal, refused, cloneActions{save: true, dropNetwork: true, warnRefused: true}},
		"refused again":                       {refused, refusal, refused, cloneActions{dropNetwork: true}},
		"the original answers":                {looking, originalAnswered{}, proven, cloneActions{dropNetwork: true, warnOriginal: true}},
		"an answer after the suspicion":       {none, originalAnswered{}, none, cloneActions{}},
		"the original is gone":                {proven, waitEnded{}, suspected, cloneActions{}},
		"the search goes on":                  {looking, timePassed{now.Add(clusterspec.CloneWait - 1)}, looking, cloneActions{}},
		"the search ends":                     {looking, timePassed{now.Add(clusterspec.CloneWait)}, none, save},
		"time alone":                          {suspected, timePassed{now}, suspected, cloneActions{}},
		"its own manager has answered":        {looking, originalDisproved{}, none, save},
		"the same after a refusal":            {refused, originalDisproved{}, refused, cloneActions{}},
	} {
		got, do := tt.before.after(tt.event)
		if !reflect.DeepEqual(got, tt.after) || do != tt.do {
			t.Errorf("%s: got %+v and %+v, want %+v and %+v", name, got, do, tt.after, tt.do)
		}
	}
}

// memberWithSuspicionFile returns a member at presentAddress whose suspicionFile has the content.
func memberWithSuspicionFile(t *testing.T, content string) *member {
	t.Helper()
	state, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { state.Close() })
	if err := state.WriteFile(suspicionFile, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return &member{
		node: &Node{cfg: Config{Log: slog.New(slog.DiscardHandler)}, state: state},
		me:   &keystore.Node{Settings: keystore.Settings{Advertise: presentAddress}}, unsavedSuspicion: make(chan struct{}, 1),
	}
}

func TestADamagedFileKeepsTheSuspicionOverRestarts(t *testing.T) {
	t.Parallel()
	mem := memberWithSuspicionFile(t, "\x00\x00\x00")
	for start := range 2 {
		mem.suspicion = cloneSuspicion{}
		if mem.suspectClone(t.Context()); !mem.suspicion.exists() {
			t.Errorf("start %d: there is no suspicion", start+1)
		}
	}
}

func TestAnEventLeavesTheDiskToTheWriterWhichFinishesBeforeItStops(t *testing.T) {
	t.Parallel()
	mem := memberWithSuspicionFile(t, `{"address":"`+formerAddress+`","refusal":"clone"}`)
	stored := func() (s cloneSuspicion) {
		data, err := mem.node.state.ReadFile(suspicionFile)
		if err := errors.Join(err, json.Unmarshal(data, &s)); err != nil {
			t.Fatal(err)
		}
		return s
	}
	mem.suspectClone(t.Context())
	mem.observe(sessionAccepted{at: time.Now(), alone: true, hasAddress: true})
	if stored().Refusal == "" {
		t.Error("the event has written the file itself")
	}
	stop := make(chan struct{})
	close(stop)
	mem.keepSuspicionSaved(stop)
	if got := stored(); got.Refusal != "" || got.Address != formerAddress {
		t.Errorf("the file has %+v, want only the address", got)
	}
}
