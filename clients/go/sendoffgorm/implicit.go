package sendoffgorm

import (
	"reflect"
	"runtime"

	"gorm.io/gorm/callbacks"
)

// This leaves room for plugins that wrap the connection.
const callersMax = 12

var implicitBeginName = runtime.FuncForPC(reflect.ValueOf(callbacks.BeginTransaction).Pointer()).Name()

// isImplicitBegin tells the transaction that GORM puts around each write from an application's Begin. Only their callers differ.
// SkipDefaultTransaction would turn off the former, but also the savepoint that makes CreateInBatches atomic.
func isImplicitBegin() bool {
	var callers [callersMax]uintptr
	count := runtime.Callers(1, callers[:])
	frames := runtime.CallersFrames(callers[:count])

	for {
		frame, hasMore := frames.Next()
		if frame.Function == implicitBeginName {
			return true
		}
		if !hasMore {
			return false
		}
	}
}
