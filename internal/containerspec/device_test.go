package containerspec

import (
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestValidateDevice(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		device *modelv1.Device
		want   string // "": no error
	}{
		{&modelv1.Device{Source: "/dev/fuse"}, ""},
		{&modelv1.Device{Source: "/dev/serial/by-path/pci-0000:00:14.0", Target: "/dev/modem", Permissions: "rw"}, ""},
		{&modelv1.Device{Source: "nvidia.com/gpu=all"}, ""},
		{&modelv1.Device{Source: "vendor.example/net-card=GPU-1:0.1"}, ""},
		{&modelv1.Device{Source: "vendor.example/net.card=0"}, ""},
		{&modelv1.Device{}, "want the path of a device"},
		{&modelv1.Device{Source: "fuse"}, "want the path of a device"},
		{&modelv1.Device{Source: "gpu=all"}, "want the path of a device"},
		{&modelv1.Device{Source: "/"}, "want the path of a device"},
		{&modelv1.Device{Source: "/dev/../etc"}, "want the path of a device"},
		{&modelv1.Device{Source: "/dev/fuse/"}, "want the path of a device"},
		{&modelv1.Device{Source: "/dev/fuse:"}, "want the path of a device"},
		{&modelv1.Device{Source: "/dev/\x1b[2J"}, "want the path of a device"},
		{&modelv1.Device{Source: "/dev/fuse", Target: "fuse"}, "want an absolute path without a colon"},
		{&modelv1.Device{Source: "/dev/fuse", Target: "/dev/x:rwx"}, "want an absolute path without a colon"},
		{&modelv1.Device{Source: "/dev/fuse", Permissions: "rx"}, "want letters of rwm"},
		{&modelv1.Device{Source: "/dev/fuse", Permissions: "rr"}, "want letters of rwm"},
		{&modelv1.Device{Source: "nvidia.com/gpu=all", Target: "/dev/gpu"}, "neither a path in the container nor permissions"},
	} {
		err := ValidateDevice(tt.device)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v; want %q", tt.device, err, tt.want)
		}
	}
}

func TestValidateDevicePattern(t *testing.T) {
	t.Parallel()
	for pattern, valid := range map[string]bool{
		"/dev/fuse": true, "/dev/ttyUSB*": true, "/dev/dri": true, "nvidia.com/gpu=*": true, "*/*=*": true,
		"": false, "/": false, "fuse": false, "/dev/": false, "/dev/../etc": false, "/dev/[": false, "nvidia.com/gpu": false, "gpu=all": false, "nvidia.com/gpu=": false,
	} {
		if err := ValidateDevicePattern(pattern); (err == nil) != valid {
			t.Errorf("ValidateDevicePattern(%q): %v; want valid: %t", pattern, err, valid)
		}
	}
}
