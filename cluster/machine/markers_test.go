package machine

import (
	"reflect"
	"testing"
)

// declaredResult returns the result type that a marker method of package command declares, or nil.
func declaredResult(cmd reflect.Type) reflect.Type {
	if m, ok := cmd.MethodByName("Result"); ok {
		return m.Type.Out(0)
	}
	if _, ok := cmd.MethodByName("NoResult"); ok {
		return reflect.TypeFor[None]()
	}
	return nil
}

func TestResultMarkersMatchCommandTable(t *testing.T) {
	marked := 0
	for _, r := range commands {
		declared := declaredResult(r.payloadType)
		if declared == nil {
			continue
		}
		marked++
		if declared != r.replyType {
			t.Errorf("%v declares the result %v, but returns %v", r.payloadType, declared, r.replyType)
		}
		for f := range r.payloadType.Fields() {
			if f.Anonymous && declaredResult(f.Type) != nil {
				t.Errorf("%v inherits the marker of %v, so it could be proposed directly by accident", r.payloadType, f.Type)
			}
		}
	}
	if marked == 0 {
		t.Error("no command has a marker")
	}
}
