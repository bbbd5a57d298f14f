"""How do real services fare beside real jobs, and what does netqos cost those jobs?"""
