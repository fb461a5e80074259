//! Gives each value of a document its path: nested names are joined with slashes, and list positions become numbers.
//! A long name is repeated in the path of each value below it, so the paths are measured before any is handed out.

use serde_yaml::Value;

/// Receives a value's path, which is empty or begins with a slash, its number of levels, and the value.
pub type Visit<'a> = &'a mut dyn FnMut(&str, usize, &Value) -> Result<(), String>;

/// Visits every value, each before those inside it. Visits none if the paths and texts have more than `bytes_max`.
pub fn walk(document: &Value, bytes_max: usize, visit: Visit<'_>) -> Result<(), String> {
    let mut bytes = 0;
    descend(&mut String::new(), 0, document, &mut |path, _, value| {
        bytes += match value {
            Value::Mapping(_) | Value::Tagged(_) => 0,
            _ => path.len() + value.as_str().map_or(0, str::len),
        };
        if bytes > bytes_max {
            let limit = bytes_max >> 20;
            return Err(format!(
                "its keys with their full paths and values exceed the limit of {limit} MiB"
            ));
        }
        Ok(())
    })?;
    descend(&mut String::new(), 0, document, visit)
}

fn descend(path: &mut String, depth: usize, value: &Value, visit: Visit<'_>) -> Result<(), String> {
    visit(path, depth, value)?;
    let length = path.len();
    let mut enter = |path: &mut String, name: &str, inner| {
        path.extend(["/", name]);
        let result = descend(path, depth + 1, inner, visit);
        path.truncate(length);
        result
    };
    match value {
        Value::Sequence(list) => {
            for (position, inner) in list.iter().enumerate() {
                enter(path, &position.to_string(), inner)?;
            }
        }
        Value::Mapping(map) => {
            for (name, inner) in map {
                let name = name.as_str().ok_or_else(|| {
                    format!("a key under {path:?} is not a string, number or boolean")
                })?;
                enter(path, name.trim_matches('/'), inner)?;
            }
        }
        Value::Tagged(tagged) => descend(path, depth, &tagged.value, visit)?,
        _ => {}
    }
    Ok(())
}
