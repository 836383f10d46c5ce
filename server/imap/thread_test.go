package imap

import "testing"

func TestLoopCheckOfDeepThreadsIsLimited(t *testing.T) {
	last := &threadNode{}
	for depth := 1; depth <= maxLoopCheckDepth+1; depth++ {
		late, reply := &threadNode{wasParent: true}, &threadNode{}
		late.setParent(last)
		reply.setParent(last)
		if reply.parent != last || (late.parent == last) != (depth <= maxLoopCheckDepth) {
			t.Fatalf("depth %d: reply linked %t, late parent linked %t", depth, reply.parent != nil, late.parent != nil)
		}
		last = reply
	}
}
