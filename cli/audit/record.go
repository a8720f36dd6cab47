package audit

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/manager/audit"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Seq", Header: "SEQ"}, {Field: "Index", Header: "INDEX"}, {Field: "At", Header: "AT"}, {Field: "Who", Header: "WHO"},
		{Field: "User", Header: "USER"}, {Field: "Did", Header: "DID"}, {Field: "Objects", Header: "OBJECTS"}, {Field: "Result", Header: "RESULT"},
		{Field: "Code", Header: "CODE"}, {Field: "Reason", Header: "REASON"}, {Field: "Count", Header: "COUNT"}, {Field: "From", Header: "FROM"},
		{Field: "On", Header: "ON"}, {Field: "Via", Header: "VIA"}, {Field: "By", Header: "BY"}, {Field: "Request", Header: "REQUEST"},
		{Field: "Changes", Header: "CHANGES"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Seq}}"}, {Text: "{{.At}}"}, {Text: "{{.Who}}", MinWidth: 10}, {Text: "{{.Did}}"},
		{Text: "{{.Objects}}", MinWidth: 12, DropOrder: 2}, {Text: "{{.Result}}", MinWidth: 8, DropOrder: 3}, {Text: "{{.From}}", DropOrder: 1},
	},
	Quiet: "Seq",
}

// row formats a record for lists. whole prevents the truncation of ids and reasons.
func row(r *audit.Record, whole bool) formatter.Row {
	short := func(id string) string {
		if !whole && len(id) > 12 {
			return id[:12]
		}
		return id
	}
	who := r.Who
	if node, ok := strings.CutPrefix(who, "node:"); ok {
		who = "node:" + short(node)
	}
	return formatter.Row{
		"Seq": r.Seq, "Index": r.Index, "At": r.At.Local().Format("2006-01-02 15:04:05"), "Who": sanitize(who), "User": r.User, "Did": sanitize(r.Did),
		"Objects": sanitize(objects(r, short)), "Result": sanitize(result(r, whole)), "Code": sanitize(r.Code), "Reason": sanitize(r.Reason), "Count": max(1, r.Count),
		"From": sanitize(from(r, short)), "On": r.On, "Via": r.Via, "By": r.By, "Request": r.Request,
		"Changes": changes(r),
	}
}

// objects formats the objects that a record refers to.
func objects(r *audit.Record, short func(string) string) string {
	var out []string
	for _, o := range r.Objects {
		name := o.Name
		if name == "" {
			name = short(o.ID)
		}
		if o.Became != "" {
			name += " (" + o.Became + ")"
		}
		out = append(out, o.Kind+" "+name)
	}
	if r.More > 0 {
		out = append(out, fmt.Sprintf("%d more", r.More))
	}
	switch {
	case r.Did == audit.Truncate:
		return fmt.Sprintf("records %d to %d", r.DroppedFrom, r.DroppedTo)
	case r.Seal != nil:
		return fmt.Sprintf("record %d", r.Seal.Seq)
	}
	return strings.Join(out, ", ")
}

// changeList has one text for each changed setting of a record. A template prints it in one line.
type changeList []string

func (l changeList) String() string { return strings.Join(l, "; ") }

// changes formats the changed settings of a record. The settings that are only named share one text.
func changes(r *audit.Record) (out changeList) {
	services := slices.DeleteFunc(slices.Clone(r.Objects), func(o audit.Object) bool { return o.Kind != "service" })
	for _, o := range r.Objects {
		prefix := ""
		if len(services) > 1 {
			prefix = o.Name + ": "
		}
		var named []string
		for _, c := range o.Changes {
			switch {
			case c.Omitted > 0:
				out = append(out, sanitize(fmt.Sprintf("%s%s %s: %d more, not recorded", prefix, c.Change, c.Kind, c.Omitted)))
			case c.Value != "":
				out = append(out, sanitize(prefix+c.Change+" "+c.Kind+" "+c.Value))
			default:
				named = append(named, c.Kind)
			}
		}
		if len(named) > 0 {
			out = append(out, sanitize(prefix+"changed "+strings.Join(named, ", ")))
		}
	}
	return out
}

// changeLines returns the lines that follow the line of a record. They are not a column, because a terminal would cut them off.
func changeLines(r formatter.Row) string {
	var b strings.Builder
	list, _ := r["Changes"].(changeList)
	for _, text := range list {
		b.WriteString("     " + text + "\n")
	}
	return b.String()
}

// result formats the result of a record, its count and the reason.
func result(r *audit.Record, whole bool) string {
	text := r.Result
	if r.Count > 1 && r.Did != audit.Truncate {
		text += fmt.Sprintf(" %d times since %s", r.Count, r.First.Local().Format(time.TimeOnly))
	}
	why := r.Reason
	if why == "" {
		why = r.Code
	}
	if runes := []rune(why); !whole && len(runes) > 60 {
		why = string(runes[:59]) + "…"
	}
	if why != "" {
		text += ": " + why
	}
	return text
}

// from formats the origin of a call: the host or the node of the local socket, the
// manager that forwarded the call, and the one that reported it.
func from(r *audit.Record, short func(string) string) string {
	at := r.From
	if r.On != "" {
		at = "socket of " + short(r.On)
	}
	for _, v := range []struct{ word, id string }{{" via ", r.Via}, {" reported by ", r.By}} {
		if v.id != "" {
			at += v.word + short(v.id)
		}
	}
	return strings.TrimSpace(at)
}

// formatLine formats a record while records are followed.
func formatLine(r formatter.Row) string {
	text := fmt.Sprintf("%v #%v %v %v", r["At"], r["Seq"], r["Who"], r["Did"])
	if o := fmt.Sprint(r["Objects"]); o != "" {
		text += " " + o
	}
	text += " " + fmt.Sprint(r["Result"])
	if f := fmt.Sprint(r["From"]); f != "" {
		text += " (" + f + ")"
	}
	return text
}

// sanitize replaces control characters in the callers' text, so that it cannot move the
// cursor.
func sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r >= 0x7f && r < 0xa0 {
			return ' '
		}
		return r
	}, s)
}
