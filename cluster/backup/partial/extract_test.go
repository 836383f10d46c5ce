package partial

import (
	"testing"

	"bsmtpd/cluster/schema"
	"bsmtpd/internal/record"
	"bsmtpd/spool"
)

// readExtract stops at the end of the messages, so it would never see a later kind.
func TestRestoredKindsSortBeforeTheMessages(t *testing.T) {
	for _, k := range schema.Kinds {
		if k.Restore == record.Restored && k.Prefix > spool.MessageRecords.Prefix {
			t.Errorf("the restored kind %q needs a prefix that sorts before %q", k.Prefix, spool.MessageRecords.Prefix)
		}
	}
}
