package offload

import (
	"errors"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
)

// A marker with another token fences the cluster until an operator intervenes, so a flipped bit must not produce one.
func TestCorruptMarkerIsNeverReadAsAnother(t *testing.T) {
	ctx, store := t.Context(), objstore.NewDir(host.System().FS, t.TempDir())
	want := marker{Claim: "store", Cluster: "cluster", Token: "17-abc", Renewed: time.Unix(1e9, 0).UTC()}
	if err := writeMarker(ctx, store, want); err != nil {
		t.Fatal(err)
	}
	want, _ = readMarker(ctx, store)
	data, err := readSmall(ctx, store, markerName)
	if err != nil {
		t.Fatal(err)
	}
	for i := range data {
		data[i] ^= 1
		if err := writeSmall(ctx, store, markerName, data); err != nil {
			t.Fatal(err)
		}
		if got, err := readMarker(ctx, store); got != want && !errors.Is(err, errNoMarker) {
			t.Fatalf("%s was read as %+v, %v", data, got, err)
		}
		data[i] ^= 1
	}
}
