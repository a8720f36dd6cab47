package hostfault

import "testing"

func TestEachFaultIsRecognisedOnlyByItsReader(t *testing.T) {
	t.Parallel()
	for _, want := range []KeptPort{{"22/tcp"}, {"53/udp"}} {
		text := want.Sentence("process sshd (7)")
		if got, ok := ParseKeptPort(text); got != want || !ok || IsFullDisk(text) {
			t.Errorf("%q: got %v, %v; want only %v", text, got, ok, want)
		}
	}
	text := FullDisk("dev01")
	if _, isPort := ParseKeptPort(text); isPort || !IsFullDisk(text) {
		t.Errorf("%q: want only a full disk", text)
	}
}
