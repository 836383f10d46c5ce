package accounts

import (
	"strings"
	"testing"
)

func TestFilteringIsTheLastColumnOfAccounts(t *testing.T) {
	if got := strings.Join(filterColumns().Names, ","); !strings.Contains(got, ",greylist,dos-programs,") || !strings.Contains(got, ",release,filtering") {
		t.Error(got)
	}
}
