package service

import (
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type logDriver struct {
	Name    string
	Options map[string]string `json:",omitempty"`
}

func newLogDriver(d *modelv1.LogDriver) *logDriver {
	if d == nil {
		return nil
	}
	out := &logDriver{Name: d.GetName(), Options: map[string]string{}}
	if d.GetMaxSize() != 0 {
		out.Options["max-size"] = strconv.FormatInt(d.GetMaxSize(), 10)
	}
	if d.GetMaxFiles() != 0 {
		out.Options["max-file"] = strconv.FormatUint(uint64(d.GetMaxFiles()), 10)
	}
	if d.GetTag() != "" {
		out.Options["tag"] = d.GetTag()
	}
	if len(d.GetLabels()) > 0 {
		out.Options["labels"] = strings.Join(d.GetLabels(), ",")
	}
	return out
}

func prettyLogDriver(det *formatter.Details, d *modelv1.LogDriver) {
	det.Field("Name", d.GetName())
	det.Field("Max Size", size(d.GetMaxSize()))
	det.Field("Max Files", number(int64(d.GetMaxFiles())))
	det.Field("Tag", d.GetTag())
	det.Field("Labels", strings.Join(d.GetLabels(), ", "))
}
