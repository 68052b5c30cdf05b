//! Type-checks Luau scripts in strict mode. Usage: `sendoff-luau-types DEFINITIONS SCRIPT...`

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io};

use luau_analyze::Checker;

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let paths: Vec<PathBuf> = env::args_os().skip(1).map(PathBuf::from).collect();
    let [definitions, scripts @ ..] = &paths[..] else { return Err("no definitions".into()) };
    let mut checker = Checker::new()?;
    checker.add_definitions(&fs::read_to_string(definitions)?)?;
    let mut errors = 0;
    for script in scripts {
        let source = with_modules(script)?;
        for error in checker.check(&source)?.errors() {
            // Inlined modules shift the line numbers, so the line is quoted.
            let line = source.lines().nth(usize::try_from(error.line)?).unwrap_or_default();
            println!("{}: {}\n    {}", script.display(), error.message, line.trim());
            errors += 1;
        }
    }
    println!("scripts: {}, type errors: {errors}", scripts.len());
    Ok(if errors == 0 && !scripts.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Reads a script and inlines its modules, since the checker does not follow `require`.
fn with_modules(script: &Path) -> io::Result<String> {
    let source = fs::read_to_string(script)?;
    let (mut inlined, mut rest) = (String::new(), source.as_str());
    while let Some((before, call)) = rest.split_once("require(\"")
        && let Some((name, after)) = call.split_once("\")")
    {
        let module = fs::read_to_string(script.with_file_name(format!("{name}.luau")))?;
        let module = module.replace("export type", "type");
        inlined.extend([before, "(function()\n", &module, "end)()"]);
        rest = after;
    }
    Ok(inlined + rest)
}
