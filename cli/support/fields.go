package support

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/report"
)

// The lists name what enters a support file beside the texts that package report lists. Numbers, times and states always enter.
var (
	// idFields contain ids of objects.
	idFields = strings.Fields(`Cluster.id Cluster.history Node.id Service.id Task.id Task.service Task.node Network.id Attachment.network
		NetworkMembership.network NetworkSummary.id FileReference.file InfoResponse.node InfoResponse.cluster Event.id FloatingAddress.candidates
		Task.cluster_volumes ClusterVolume.id VolumeAttachment.id VolumeAttachment.node ClusterVolumeReport.volume ClusterVolumeReport.attachment`)
	// attributes lists the attributes of events whose values enter, masked. Each also stands for NAME.old and NAME.new.
	attributes = strings.Fields(`address ahead availability bytes exitcode hostname image mode name node phase replicas revision role service slot state
		step term updatestate version`)
)

// listed returns the fields of m that may enter a support file, for encoding as JSON. mask returns what enters of a message.
func listed(m protoreflect.Message, mask func(string) string) map[string]any {
	out := map[string]any{}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		var value any
		switch {
		case f.IsMap():
			value = mapValue(f, v.Map(), mask)
		case f.IsList():
			value = listValue(f, v.List(), mask)
		default:
			value = single(f, v, mask)
		}
		if value != nil {
			out[string(f.Name())] = value
		}
		return true
	})
	return out
}

// mapValue returns the keys of a map. Of the values, it returns numbers and the listed attributes of events.
func mapValue(f protoreflect.FieldDescriptor, m protoreflect.Map, mask func(string) string) map[string]any {
	out := map[string]any{}
	m.Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
		var value any = report.Masked
		switch name := strings.TrimSuffix(strings.TrimSuffix(k.String(), ".old"), ".new"); {
		case report.FieldName(f) == "Event.attributes" && slices.Contains(attributes, strings.ToLower(name)):
			value = mask(v.String())
		case f.MapValue().Kind() == protoreflect.Int64Kind:
			value = v.Int()
		}
		out[new(report.Mask).Apply(k.String())] = value
		return true
	})
	return out
}

// listValue returns nil for a list whose elements do not enter.
func listValue(f protoreflect.FieldDescriptor, list protoreflect.List, mask func(string) string) any {
	var out []any
	for i := range list.Len() {
		value := single(f, list.Get(i), mask)
		if value == nil {
			return nil
		}
		out = append(out, value)
	}
	return out
}

// single returns a value that is no list and no map. A text that does not enter becomes a mark, and bytes become nil.
func single(f protoreflect.FieldDescriptor, v protoreflect.Value, mask func(string) string) any {
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return listed(v.Message(), mask)
	case protoreflect.StringKind:
		return text(report.FieldName(f), v.String(), mask)
	case protoreflect.BytesKind:
		if slices.Contains(idFields, report.FieldName(f)) {
			return formatter.ID(v.Bytes())
		}
		return nil
	case protoreflect.EnumKind:
		if known := f.Enum().Values().ByNumber(v.Enum()); known != nil {
			return known.Name()
		}
	case protoreflect.Int64Kind:
		if isTime(string(f.Name())) {
			return time.Unix(0, v.Int()).UTC()
		}
	default:
	}
	return v.Interface()
}

func text(field, value string, mask func(string) string) string {
	switch {
	case slices.Contains(report.NameFields, field):
		return value
	case slices.Contains(report.MessageFields, field):
		return mask(value)
	case field == "ContainerSpec.env":
		if name, _, ok := strings.Cut(value, "="); ok {
			return new(report.Mask).Apply(name) + "=" + report.Masked
		}
	}
	return report.Masked
}

// isTime reports whether a field with this name contains Unix nanoseconds.
func isTime(name string) bool {
	return slices.ContainsFunc([]string{"_at", "_since", "_signs_from", "_until", "_not_before", "_not_after", "_next_run"}, func(end string) bool { return strings.HasSuffix("_"+name, end) })
}
