package exec

import "context"

type earlyUnpackKey struct{}

// WithEarlyUnpack returns a context that says whether a pull may unpack a layer while it arrives. The layer is used only if its digest
// is right, but the code that unpacks it then sees bytes that nobody has checked yet.
func WithEarlyUnpack(ctx context.Context, allowed bool) context.Context {
	return context.WithValue(ctx, earlyUnpackKey{}, allowed)
}

// UnpacksEarly returns the value of [WithEarlyUnpack], or false if ctx has none.
func UnpacksEarly(ctx context.Context) bool {
	allowed, _ := ctx.Value(earlyUnpackKey{}).(bool)
	return allowed
}
