package sendoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

const poolURLPrefix = "SENDOFF_POOL_URL="

// program is how to run the binary. Its settings go in the environment, because other users can read arguments.
type program struct {
	binary  string
	env     []string
	poolURL string
}

// program takes settings by their variables' names, without SENDOFF_. It ignores empty values.
func (s *store) program(binary string, settings map[string]string) program {
	env := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, poolURLPrefix) })
	settings["POSTGRES_SCHEMA"] = s.describePool().Schema
	for name, value := range settings {
		if value != "" {
			env = append(env, "SENDOFF_"+name+"="+value)
		}
	}
	return program{binary: cmp.Or(binary, os.Getenv("SENDOFF_BINARY"), "sendoff"), env: env}
}

func (p program) command(ctx context.Context, name string) *exec.Cmd {
	command := exec.CommandContext(ctx, p.binary, name)
	command.Env = slices.Clone(p.env)
	if p.poolURL != "" {
		command.Env = append(command.Env, poolURLPrefix+p.poolURL)
	}
	return command
}

func explainMissing(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("put the sendoff binary on the PATH, or name it in SENDOFF_BINARY or the option Binary: %w", err)
	}
	return err
}
