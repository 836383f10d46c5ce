package netns

import "sync"

var Once sync.Once // want holds state
