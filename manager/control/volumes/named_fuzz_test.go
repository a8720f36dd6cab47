package volumes

import (
	"strings"
	"testing"
)

// FuzzSlotIn checks that slotIn finds exactly the slots with which a pattern gives a name. "#" stands for the slot.
func FuzzSlotIn(f *testing.F) {
	f.Add("db-#", "db-12")
	f.Add("#-db", "1-db2")
	f.Add("d#0-#", "d30-4")
	f.Add("##", "7")
	f.Add("db", "")
	f.Fuzz(func(t *testing.T, source, text string) {
		pattern := strings.ReplaceAll(source, "#", slotMark)
		if slot, found := slotIn(pattern, text); found && strings.ReplaceAll(pattern, slotMark, slot) != text {
			t.Errorf("%q in %q has the slot %q, which gives another name", source, text, slot)
		}
		name, want := strings.ReplaceAll(pattern, slotMark, text), text != "" && strings.Contains(pattern, slotMark)
		if slot, found := slotIn(pattern, name); found != want || found && slot != text {
			t.Errorf("%q in %q has the slot %q, %v; want %q, %v", source, name, slot, found, text, want)
		}
	})
}
